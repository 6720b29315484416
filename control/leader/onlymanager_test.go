package leader

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/overview"
)

func TestStatusReportsAnOnlyManagerWithData(t *testing.T) {
	type state struct {
		secondManager, tunneled, backup bool
		label                           string
	}
	for s, want := range map[state]api.ProblemCode{
		{}:                                      problem.ManagerWithData,
		{label: labels.On}:                      problem.ManagerWithData,
		{label: labels.Off}:                     "",
		{backup: true}:                          "",
		{tunneled: true}:                        problem.ManagerWithDataBehindNAT,
		{secondManager: true}:                   problem.TwoManagers,
		{secondManager: true, label: labels.On}: "",
	} {
		m := newCopyModel(t, 2)
		first, second, cluster := m.view().Node("n1").Copy(), m.view().Node("n2").Copy(), m.view().Cluster().Copy()
		first.Spec.Role, second.Spec.Role, second.Tunneled = swarm.NodeRoleManager, swarm.NodeRoleWorker, s.tunneled
		if s.secondManager {
			second.Spec.Role = swarm.NodeRoleManager
		}
		cluster.Spec.Labels = map[string]string{labels.StandbyManager: s.label}
		m.commit(api.Update(first), api.Update(second), api.Update(cluster))
		if s.backup {
			job := volumeSpec("backup", 0, "")
			job.Labels = map[string]string{labels.Backup: labels.On}
			m.deploy(job)
		}
		var got api.ProblemCode
		for _, p := range overview.OfLeader(m.view(), first) {
			got += p.Code
		}
		if got != want {
			t.Errorf("%+v: got %q, want %q", s, got, want)
		}
	}
}
