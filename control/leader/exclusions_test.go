package leader

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/scheduler"
)

func TestExcludedVolumeLeavesTheCopyAndSurvivesAFailover(t *testing.T) {
	for label, advice := range map[string]string{
		labels.BackupLive: "netctl backup restore media", labels.Exclude: "netctl volume import media",
	} {
		m := &copyModel{diskModel: newDiskModel(t, 2), size: 100}
		spec := copiedSpec("db", "data", "logs", "media")
		spec.Labels[label] = "/media/"
		id := m.deploy(spec)
		m.expectAfterRounds("data+logs n1>n2")
		m.expectProblem(id, "")
		if got := m.view().Bindings("media")[0].Live; got != (label == labels.BackupLive) {
			t.Errorf("%s: Live is %v", label, got)
		}
		m.kill("n1")
		m.rest()
		move, err := localvolumes.NewFailover(m.view(), "failover", m.copies()[0], "n1")
		if err != nil {
			t.Fatal(err)
		}
		got := localvolumes.FailoverWarning(m.view(), scheduler.Load(m.view()), move)
		if !strings.Contains(got, advice) {
			t.Errorf("%s: the failover warns %q, want %q", label, got, advice)
		}
		m.must(m.failoverOps(""))
		m.rest()
		m.mustWait(id, advice, "netctl volume release media")
		m.must(localvolumes.Release(m.view(), "media", "n1"))
		m.mustUseStandby(id, "n2")
	}
}

func TestLiveFollowsTheLabel(t *testing.T) {
	m := newCopyModel(t, 2)
	for _, live := range []bool{true, false} {
		m.update(m.db, func(s *swarm.ServiceSpec) {
			delete(s.Labels, labels.BackupLive)
			if live {
				s.Labels[labels.BackupLive] = "/data"
			}
		})
		m.copyAll()
		copied := localvolumes.CurrentStandby(m.view(), "data", "n1") != nil
		if got := m.view().Bindings("data")[0].Live; got != live || copied == live || len(m.copies()) != 1 {
			t.Errorf("label set: %v, Live: %v, copied: %v, %d copies", live, got, copied, len(m.copies()))
		}
	}
}
