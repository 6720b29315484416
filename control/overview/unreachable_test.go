package overview

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/control/api/problem"
)

func TestUnreachableServices(t *testing.T) {
	message := func(service, reason string) string {
		return problem.Unpublished("", problem.PortObject(8080, "tcp", service), reason).Message
	}
	taken := message("web", "nginx (process 7) has it")
	noAddress, other := message("web", problem.NoAddressText), message("db", problem.NoAddressText)
	for name, c := range map[string]struct {
		h1, h2, task string
		hostMode     bool
		want         string
	}{
		"reachable":                 {},
		"wrong target port":         {task: problem.NotListeningText + "81/tcp", want: "81/tcp"},
		"taken on one node":         {h1: taken},
		"taken on every node":       {h1: taken, h2: taken, want: "another process"},
		"address of one node":       {h2: noAddress},
		"address of no node":        {h1: noAddress, h2: noAddress, want: labels.Publish},
		"taken at the only address": {h1: noAddress, h2: taken, want: "another process"},
		"another service":           {h1: other, h2: other},
		"host mode":                 {h1: noAddress, hostMode: true, want: labels.Publish},
		"host mode, other node":     {h2: noAddress, hostMode: true},
	} {
		w := newWorld()
		w.web.Endpoint.Ports = []swarm.PortConfig{{PublishedPort: 8080, TargetPort: 81}}
		if c.hostMode {
			w.web.Endpoint.Ports[0].PublishMode = swarm.PortConfigPublishModeHost
		}
		w.h1.Capabilities.Messages, w.h2.Capabilities.Messages = []string{c.h1}, []string{c.h2}
		w.runs(1, 600).Status.Message = c.task
		got := OfService(now, w, w.web, w.tasks).Problems
		if c.want == "" && len(got) > 0 || c.want != "" &&
			(len(got) != 1 || got[0].Kind != problem.KindUnreachable || !strings.Contains(got[0].Reason, c.want)) {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
	n := newNode("h1")
	n.Capabilities.Messages = []string{noAddress}
	if got := OfNode(now, n, nil).Problems; len(got) > 0 {
		t.Errorf("an address of another node is a problem of this node: %+v", got)
	}
}
