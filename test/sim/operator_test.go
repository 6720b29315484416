package sim

import (
	"net/http"
	"testing"

	"shoal/test/framework/lab"
)

// A request can be committed just as its client gives up. The operator must then recognize its own service.
func TestOperatorRepeatsACommittedCreation(t *testing.T) {
	parallel(t)
	c := newCluster(t, Config{Managers: 1})
	s := NewScript(c, seed(t), t.Logf)
	for name, options := range map[string][]lab.Option{"plain": nil, "published": {lab.Published(8080, "tcp")}} {
		spec := s.spec(name, 0, options...)
		must(t, c.hosts[0].call(t.Context(), http.MethodPost, "/services/create", spec, nil))
		must(t, s.op.CreateService(t.Context(), spec))
	}
	if s.op.CreateService(t.Context(), s.spec("other", 0, lab.Published(8080, "tcp"))) == nil {
		t.Error("the operator has ignored a conflict with another service")
	}
}
