package dockerapi

import (
	"net/http"
	"testing"

	"shoal/control/api"
)

func TestCheckService(t *testing.T) {
	c := newManager(t)
	if code, body := c.do("POST", "/shoal/services/check", spec("x")); code != http.StatusOK ||
		c.store.View().ServiceByName("x") != nil {
		t.Errorf("a good service: %d %s", code, body)
	}
	c.refuses([]refusal{{"label", "POST", "/shoal/services/check",
		spec("x", labelled(map[string]string{api.LabelHandover: "some"})), 400,
		`label shoal.handover: "some": say none, host or all, or leave the label out`}})
}
