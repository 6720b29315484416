package dockerapi

import (
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

func TestCheckService(t *testing.T) {
	c := newManager(t)
	if code, body := c.do("POST", "/shoal/services/check", spec("x")); code != http.StatusOK ||
		c.store.View().ServiceByName("x") != nil {
		t.Errorf("a good service: %d %s", code, body)
	}
	c.refuses([]refusal{{"label", "POST", "/shoal/services/check",
		spec("x", labelled(map[string]string{labels.Handover: "some"})), 400,
		`label shoal.handover: invalid value "some": use none, host or all, or remove the label`}})
}

func TestLikelyMistakesCauseWarnings(t *testing.T) {
	c := newManager(t)
	code, body := c.do("POST", "/services/create", spec("x", withLabel("shaol.scale", "1..2"),
		func(s *swarm.ServiceSpec) {
			s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.role==master", "node.role!=master"}}
		}))
	for _, want := range []string{"did you mean shoal.scale?", "matches no node", "matches every node"} {
		if code != http.StatusCreated || !strings.Contains(body, want) {
			t.Errorf("want %q, got %d %s", want, code, body)
		}
	}
}
