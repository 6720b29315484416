package dockerapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

// as sends a request with a caller's role, and returns the response body.
func (c *cluster) as(caller access.Caller, method, path, body string) string {
	c.Helper()
	r := httptest.NewRequestWithContext(access.WithCaller(c.Context(), caller), method, path, strings.NewReader(body))
	w := httptest.NewRecorder()
	if c.router.ServeHTTP(w, r); w.Code != http.StatusOK {
		c.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
	}
	return w.Body.String()
}

func stackStep(t *testing.T, kind api.Kind, name string, spec any) string {
	raw, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}
	line, err := json.Marshal(api.StackStep{Kind: kind, Name: name, Spec: raw})
	if err != nil {
		t.Fatal(err)
	}
	return string(line) + "\n"
}

var shopDeployer = access.Caller{AdminPorts: []uint32{4443},
	UserSpec: api.UserSpec{Name: "anna", Role: api.RoleDeployer, Stacks: []string{"shop"}}}

func TestCheckStack(t *testing.T) {
	c := newManager(t)
	inShop := map[string]string{api.LabelStack: "shop"}
	service := func(name string, edit ...func(*swarm.ServiceSpec)) string {
		return stackStep(t, api.KindService, name, spec(name, append(edit, func(s *swarm.ServiceSpec) {
			if s.Labels == nil {
				s.Labels = map[string]string{}
			}
			s.Labels[api.LabelStack] = "shop"
		})...))
	}
	port := func(n uint32) func(*swarm.ServiceSpec) {
		return publish(swarm.PortConfig{TargetPort: 80, PublishedPort: n})
	}
	secret := func(name string) string {
		return stackStep(t, api.KindSecret, name,
			swarm.SecretSpec{Annotations: swarm.Annotations{Name: name, Labels: inShop}, Data: []byte("x")})
	}
	usesKey := func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: "shop_key", SecretName: "shop_key",
			File: &swarm.SecretReferenceFileTarget{Name: "key", UID: "0", GID: "0"}}}
	}
	c.create(spec("shop_old", port(81), withLabel(api.LabelStack, "shop")))
	c.create(spec("bank_web", port(90), withLabel(api.LabelStack, "bank")))
	c.do("POST", "/secrets/create", swarm.SecretSpec{Annotations: swarm.Annotations{Name: "other"}, Data: []byte("x")})
	newNetwork := stackStep(t, api.KindNetwork, "shop_net",
		network.CreateRequest{Name: "shop_net", Driver: "overlay", Labels: inShop})
	index := c.store.View().Index()
	for name, row := range map[string]struct{ steps, want string }{
		"new objects":  {newNetwork + secret("shop_key") + service("shop_a", attach("shop_net"), usesKey), ""},
		"update":       {service("shop_old", port(82)), ""},
		"port moves":   {service("shop_a", port(81)) + service("shop_old", port(82)), ""},
		"port pruned":  {`{"Kind":"service","Name":"shop_old"}` + "\n" + service("shop_a", port(81)), ""},
		"label":        {service("shop_a") + service("shop_b", withLabel(labels.Weight, "x")), "service shop_b: "},
		"port taken":   {service("shop_a", port(81)), "already in use by service 'shop_old'"},
		"foreign port": {service("shop_a", port(90)), "port '90' is already in use by a service in another stack"},
		"warning":      {service("shop_a", withLabel("shaol.scale", "1..3")), `"Warnings":["service shop_a: label`},
		"port twice":   {service("shop_a", port(80)) + service("shop_b", port(80)), "service shop_b: "},
		"API port":     {service("shop_a", port(4443)), "reserved for admin access"},
		"no network":   {service("shop_a", attach("shop_net")), "shop_net"},
		"permission":   {service("shop_a", attach("host")), "user anna may not"},
		"other secret": {secret("other"), "any of the user's stacks"},
	} {
		got := strings.TrimSpace(c.as(shopDeployer, "POST", routes.StackCheck.Path(), row.steps))
		if !strings.Contains(got, row.want) || (got == "{}") != (row.want == "") {
			t.Errorf("%s: got %s, want %q", name, got, row.want)
		}
	}
	if now := c.store.View().Index(); now != index {
		t.Errorf("the checks have made %d commits", now-index)
	}
}

// TestCheckStackWithRotatedUnusedSecret uses the ID that the client has listed. The rotation deletes that version,
// because no service uses it. That happens after a rollback, or when a stack's first service starts to use the secret.
func TestCheckStackWithRotatedUnusedSecret(t *testing.T) {
	c := newManager(t)
	secret := swarm.SecretSpec{Data: []byte("old")}
	secret.Name, secret.Labels = "shop_key", map[string]string{api.LabelStack: "shop", labels.Rotate: "true"}
	c.do("POST", "/secrets/create", secret)
	listed := c.store.View().File(api.KindSecret, secret.Name).ObjectID()
	secret.Data = []byte("new")
	service := spec("shop_web", withLabel(api.LabelStack, "shop"), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: listed, SecretName: secret.Name,
			File: &swarm.SecretReferenceFileTarget{Name: "key"}}}
	})
	steps := stackStep(t, api.KindSecret, secret.Name, secret) + stackStep(t, api.KindService, service.Name, service)
	if got := strings.TrimSpace(c.as(shopDeployer, "POST", routes.StackCheck.Path(), steps)); got != "{}" {
		t.Errorf("the check returned %s", got)
	}
}

func TestUnchangedServiceKeepsItsRollbackVersion(t *testing.T) {
	for _, state := range []swarm.UpdateState{swarm.UpdateStateCompleted, swarm.UpdateStatePaused} {
		c := newManager(t)
		id := c.create(spec("web", withLabel("version", "1")))
		update := func() {
			t.Helper()
			path := fmt.Sprintf("/services/%s/update?version=%d", id, c.store.View().Service(id).Version.Index)
			if code, body := c.do("POST", path, spec("web", withLabel("version", "2"))); code != http.StatusOK {
				t.Fatalf("%d %s", code, body)
			}
		}
		update()
		s := c.store.View().Service(id).Copy()
		s.UpdateStatus = &swarm.UpdateStatus{State: state}
		c.commit(api.Update(s))
		update()
		s = c.store.View().Service(id)
		if s.PreviousSpec.Labels["version"] != "1" || s.AwaitsUpdate() != (state == swarm.UpdateStatePaused) {
			t.Errorf("%s: the previous spec has %v, and the status is %+v",
				state, s.PreviousSpec.Labels, s.UpdateStatus)
		}
	}
}

func TestDeployersSeeNoNodeMessages(t *testing.T) {
	c := newManager(t)
	const message = "port 80/tcp of bank_web is not published here: nginx (process 7) has it"
	n := c.self().Copy()
	n.Status.State, n.Status.Message, n.Capabilities.Messages = swarm.NodeStateReady, message, []string{message}
	c.commit(api.Update(n))
	for _, path := range []string{"/nodes", "/nodes/" + n.ID, "/shoal/overview"} {
		got := c.as(shopDeployer, "GET", path, "")
		if strings.Contains(got, "bank_web") || !strings.Contains(got, n.ID) {
			t.Errorf("%s shows a deployer: %s", path, got)
		}
		if got := c.as(access.Admin("root"), "GET", path, ""); !strings.Contains(got, "bank_web") {
			t.Errorf("%s hides the message from an admin: %s", path, got)
		}
	}
}
