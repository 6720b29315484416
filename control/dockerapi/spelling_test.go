package dockerapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// TestLabelSpellings sets a label in a new spelling on each kind of object, with and without an older node.
func TestLabelSpellings(t *testing.T) {
	for kind, tt := range map[string]struct {
		request func(*cluster) (path string, body any)
		applied func(*cluster) bool
	}{
		"service": {func(*cluster) (string, any) {
			return "/services/create", spec("web", func(s *swarm.ServiceSpec) {
				s.Labels = map[string]string{labels.Remote: "False"}
			})
		}, func(c *cluster) bool {
			s := c.store.View().Services()[0]
			return api.CheckRemote(c.self(), s) != nil && s.Spec.Labels[labels.Remote] == "False"
		}},
		"node": {func(c *cluster) (string, any) {
			n := c.self().Copy()
			n.Spec.Labels = map[string]string{labels.Remote: "No"}
			return fmt.Sprintf("/nodes/%s/update?version=%d", n.ID, n.Version.Index), n.Spec
		}, func(c *cluster) bool { return api.CheckRemote(c.self(), nil) != nil }},
		"secret": {func(*cluster) (string, any) {
			return "/secrets/create", swarm.SecretSpec{Data: []byte("x"),
				Annotations: swarm.Annotations{Name: "key", Labels: map[string]string{labels.Rotate: "Yes"}}}
		}, func(c *cluster) bool {
			return labels.Rotates(c.store.View().FileVersions(api.KindSecret, "key")[0].Content().Labels)
		}},
		"swarm": {func(c *cluster) (string, any) {
			s := c.store.View().Cluster().Copy()
			s.Spec.Labels = map[string]string{labels.DefaultDriver: "Bridge"}
			return fmt.Sprintf("/swarm/update?version=%d", s.Version.Index), s.Spec
		}, func(c *cluster) bool {
			return api.DefaultDriver(c.store.View().Cluster().Spec.Labels) == api.DriverBridge
		}},
	} {
		t.Run(kind, func(t *testing.T) {
			c := newManager(t)
			path, body := tt.request(c)
			if code, text := c.do("POST", path, body); code < http.StatusBadRequest ||
				!strings.Contains(text, "spelling") {
				t.Errorf("with an older node: %d %s", code, text)
			}
			c.upgrade()
			path, body = tt.request(c)
			if code, text := c.do("POST", path, body); code >= http.StatusBadRequest || !tt.applied(c) {
				t.Errorf("the label was not applied: %d %s", code, text)
			}
		})
	}
}
