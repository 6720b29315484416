package validate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

func TestExclusionsMustNameASuitableMount(t *testing.T) {
	mounts := []mount.Mount{
		{Type: mount.TypeVolume, Source: "media", Target: "/media/"}, {Type: mount.TypeVolume, Target: "/anonymous"},
		{Type: mount.TypeBind, Source: "/srv", Target: "/host"},
	}
	for _, c := range []struct {
		live, exclude string
		mode          swarm.ServiceMode
		want          string
	}{
		{live: "/media", exclude: "/host, /anonymous", want: "<nil>"},
		{live: "/media,/missing", want: `"/missing" is not the target of a mount`},
		{exclude: "/srv", want: "is not the target of a mount"},
		{live: "/host", want: "is not a named local volume"},
		{live: "/anonymous", want: "is not a named local volume"},
		{live: "/media", exclude: "/media", want: "is also in"},
		{live: "/media", mode: swarm.ServiceMode{Global: &swarm.GlobalService{}}, want: "is global"},
		{exclude: "/media", mode: swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}, want: "by a job"},
	} {
		spec := &swarm.ServiceSpec{Mode: c.mode}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: mounts}
		spec.Labels = map[string]string{labels.BackupLive: c.live, labels.Exclude: c.exclude}
		if got := fmt.Sprint(Change(ExclusionRules, spec)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
