package dockerapi

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

var (
	admin    = access.Admin(access.Root)
	shopUser = access.Caller{UserSpec: api.UserSpec{Name: "anna", Role: api.RoleDeployer, Stacks: []string{"shop"},
		Hosts: []string{"*.shop.example"}}}
)

func newHTTPManager(t *testing.T) *cluster {
	c := newManager(t)
	c.upgrade()
	return c
}

// site returns the service STACK_NAME with labels such as "http.host=a.example", which get the prefix "shoal.".
func site(name string, settings ...string) swarm.ServiceSpec {
	stack, _, _ := strings.Cut(name, "_")
	set := map[string]string{api.LabelStack: stack, labels.HTTPTLS: labels.TLSInternal}
	for _, setting := range settings {
		label, value, _ := strings.Cut(setting, "=")
		set["shoal."+label] = value
	}
	return spec(name, labelled(set))
}

func edited(s swarm.ServiceSpec, edit func(*swarm.ServiceSpec)) swarm.ServiceSpec {
	edit(&s)
	return s
}

// tlsSecret returns the secret STACK_NAME with a new self-signed certificate for all names in shop.example.
func (c *cluster) tlsSecret(name string) swarm.SecretSpec {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		c.Fatal(err)
	}
	template := &x509.Certificate{DNSNames: []string{"*.shop.example"}, NotAfter: time.Now().Add(time.Hour)}
	cert, certErr := x509.CreateCertificate(rand.Reader, template, template, public, key)
	der, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if certErr != nil || keyErr != nil {
		c.Fatal(certErr, keyErr)
	}
	stack, _, _ := strings.Cut(name, "_")
	return swarm.SecretSpec{
		Annotations: swarm.Annotations{Name: name,
			Labels: map[string]string{api.LabelStack: stack, labels.Rotate: "true"}},
		Data: append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
			pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...),
	}
}

// send sends a request such as "GET /path". It must fail with a message that contains failure, or succeed if failure
// is empty. send returns the response body.
func (c *cluster) send(caller access.Caller, request string, body any, failure string) string {
	c.Helper()
	raw, err := json.Marshal(body)
	if err != nil {
		c.Fatal(err)
	}
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(access.WithCaller(c.Context(), caller), method, path, bytes.NewReader(raw))
	r.Header.Set("Content-Type", "application/json")
	w := httptest.NewRecorder()
	c.router.ServeHTTP(w, r)
	failed := w.Code >= http.StatusBadRequest
	if failed != (failure != "") || w.Code == http.StatusInternalServerError ||
		!strings.Contains(w.Body.String(), failure) {
		c.Errorf("%s: got %d %s, want %q", request, w.Code, w.Body, failure)
	}
	return w.Body.String()
}

const createService = "POST /services/create"

func (c *cluster) serviceUpdate(name string) string {
	return "POST /services/" + name + "/update?version=" + version(c.store.View().ServiceByName(name))
}

func (c *cluster) secretUpdate(name string) string {
	return "POST /secrets/" + name + "/update?version=" + version(c.store.View().File(api.KindSecret, name))
}

func TestHTTPLabelRules(t *testing.T) {
	const host = "http.host=a.shop.example"
	newManager(t).send(admin, createService, site("shop_web", host), "requires every node")
	c, port := newHTTPManager(t), publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 8080})
	c.send(admin, "POST /secrets/create", c.tlsSecret("shop_cert"), "")
	c.create(site("shop_api", "http.host=api.shop.example/v1"))
	byRequests := map[string]string{labels.Scale: "1..2", labels.ScaleRequests: "5"}
	job := func(s *swarm.ServiceSpec) { s.Mode.ReplicatedJob = &swarm.ReplicatedJob{} }
	for want, s := range map[string]swarm.ServiceSpec{
		"a host name is required":         site("shop_web"),
		"only requests through":           spec("x", labelled(byRequests)),
		"cannot serve a job":              edited(site("shop_web", host), job),
		"network host or none":            edited(site("shop_web", host), attach("host")),
		"no host name has a path":         site("shop_web", host, "http.strip=on"),
		"has no ACME account":             site("shop_web", host, "http.tls=acme"),
		"secret missing not found":        site("shop_web", host, "http.tls=secret:missing"),
		"is not valid for b.example":      site("shop_web", host, "http.tls=secret:cert", "http.redirect=b.example"),
		"must have the same TLS setting":  site("shop_web", "http.host=api.shop.example", "http.tls=off"),
		"mesh.source: the label applies":  site("shop_web", host, "mesh.source=nat"),
		"mesh.return: the label applies":  site("shop_web", host, "mesh.return=direct"),
		"publish.addr: the label applies": site("shop_web", host, "publish.addr=localhost"),
		"is used by the HTTP proxy":       spec("x", publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 443})),
	} {
		c.send(admin, createService, s, want)
	}
	c.create(edited(site("shop_web", host, "mesh.source=nat", "publish.addr=localhost"), port))
	c.create(edited(site("shop_rr", "http.host=rr.shop.example"),
		func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR} }))
}

func TestHostNamesRequireTheIngressNetwork(t *testing.T) {
	c, web := newHTTPManager(t), site("shop_web", "http.host=a.example")
	c.create(web)
	c.send(admin, "DELETE /networks/ingress", nil, "service shop_web depends on it")
	c.send(admin, "POST /shoal/ingress/subnets?subnet=10.9.0.1/24", nil, "invalid subnet")
	c.send(admin, "DELETE /services/shop_web", nil, "")
	c.send(admin, "DELETE /networks/ingress", nil, "")
	c.send(admin, createService, web, "no ingress network is present")
	c.send(admin, "POST /shoal/ingress/subnets", nil, "has no ingress network")
}

func TestDeployerUsesOnlyOwnNamesAndSecrets(t *testing.T) {
	const host = "http.host=a.shop.example"
	c := newHTTPManager(t)
	c.send(admin, "POST /secrets/create", c.tlsSecret("bank_cert"), "")
	c.create(site("bank_hidden", "http.host=bank.shop.example,hidden.example", "http.redirect=old.shop.example"))
	for _, row := range []struct {
		spec swarm.ServiceSpec
		want string
	}{
		{site("shop_web", "http.host=shop.example"), "use the host name shop.example"},
		{site("shop_web", host, "http.redirect=b.example"), "use the host name b.example"},
		{site("shop_web", "http.host=bank.shop.example/shop"), "outside this stack"},
		{site("shop_web", "http.host=old.shop.example"), "outside this stack"},
		{site("shop_web", host, "http.redirect=bank.shop.example"), "outside this stack"},
		{site("shop_web", host, "http.tls=secret:bank_cert"), "does not belong"},
		{site("bank_web", "http.host=bank.shop.example"), "outside the user's stacks"},
	} {
		if got := c.send(shopUser, createService, row.spec, row.want); strings.Contains(got, "hidden") {
			t.Errorf("the error reveals another stack: %s", got)
		}
	}
	c.send(shopUser, createService, site("shop_web", host), "")
	c.send(shopUser, c.serviceUpdate("shop_web"), site("shop_web", "http.host=b.example"), "use the host name")
	if got := c.send(shopUser, "GET /shoal/http", nil, ""); strings.Contains(got, "bank") ||
		!strings.Contains(got, "a.shop.example") {
		t.Errorf("the deployer sees %s", got)
	}
	for want, more := range map[string]swarm.ServiceSpec{
		"use the host name b.example": site("shop_web", "http.host=b.example"),
		"does not belong":             site("shop_web", host, "http.tls=secret:bank_cert"),
	} {
		c.send(admin, c.serviceUpdate("shop_web"), more, "")
		c.send(admin, c.serviceUpdate("shop_web"), site("shop_web", host), "")
		c.send(shopUser, c.serviceUpdate("shop_web")+"&rollback=previous", site("shop_web", host), want)
	}
}

// A task has only the Shoal labels of its service, so its secret's name cannot be resolved from them.
func TestDeployerCanAccessTheContainersOfASite(t *testing.T) {
	c := newHTTPManager(t)
	c.send(shopUser, "POST /secrets/create", c.tlsSecret("shop_cert"), "")
	c.send(admin, "POST /secrets/create", c.tlsSecret("cert"), "")
	id := c.create(site("shop_web", "http.host=a.shop.example", "http.tls=secret:cert"))
	task := c.addTask(id, c.self().ID, 1, func(t *api.Task) {
		t.ServiceLabels = map[string]string{labels.HTTPHost: "a.shop.example", labels.HTTPTLS: "secret:cert"}
	})
	if err := shopUser.CheckContainer(c.store.View(), routes.ExecCreate, task, "web"); err != nil {
		t.Error(err)
	}
}

func TestProxyPortConflictHidesOtherStacks(t *testing.T) {
	for _, mode := range []swarm.PortConfigPublishMode{"ingress", "host"} {
		c, web := newHTTPManager(t), site("shop_web", "http.host=a.shop.example")
		c.create(spec("traefik", publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 80, PublishMode: mode})))
		c.send(admin, createService, web, "service 'traefik'")
		if got := c.send(shopUser, createService, web, "port '80'"); strings.Contains(got, "traefik") {
			t.Errorf("the error reveals another stack: %s", got)
		}
		c.send(admin, "POST /shoal/http/settings", api.HTTPSetup{HTTPPort: new(uint16(81))}, "")
		c.send(shopUser, createService, web, "")
		c.send(admin, "POST /shoal/http/settings", api.HTTPSetup{HTTPPort: new(uint16(80))}, "service 'traefik'")
	}
}

func TestTLSSecretIsInUse(t *testing.T) {
	const host, remove = "http.host=a.shop.example", "DELETE /secrets/shop_cert"
	c := newHTTPManager(t)
	c.send(shopUser, "POST /secrets/create", c.tlsSecret("shop_cert"), "")
	c.send(shopUser, createService, site("shop_web", host, "http.tls=secret:cert"), "")
	c.send(shopUser, c.secretUpdate("shop_cert"), c.tlsSecret("shop_cert"), "")
	c.send(shopUser, remove, nil, "in use by the following service: shop_web")
	truncated := c.tlsSecret("shop_cert")
	truncated.Data = truncated.Data[:len(truncated.Data)-30]
	c.send(shopUser, c.secretUpdate("shop_cert"), truncated, "cannot use the new content of secret shop_cert")

	c.create(site("bank_web", "http.host=bank.shop.example", "http.tls=secret:shop_cert"))
	c.send(shopUser, c.secretUpdate("shop_cert"), c.tlsSecret("shop_cert"), "only an admin may change")
	c.send(admin, "DELETE /services/bank_web", nil, "")

	c.send(shopUser, c.serviceUpdate("shop_web"), edited(site("shop_web", host), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ForceUpdate++
		s.UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionRollback}
	}), "")
	c.send(shopUser, remove, nil, "in use") // the update can still roll back
	c.send(shopUser, "DELETE /services/shop_web", nil, "")
	c.send(shopUser, remove, nil, "")
}

func TestHTTPSettings(t *testing.T) {
	const change = "POST /shoal/http/settings"
	newManager(t).send(admin, change, api.HTTPSetup{}, "requires every node")
	c := newHTTPManager(t)
	for want, setup := range map[string]api.HTTPSetup{
		"cannot both use port 443": {HTTPPort: new(uint16(443))},
		"the swarm uses port 2377": {HTTPSPort: new(uint16(2377))},
		"is in the range":          {HTTPPort: new(uint16(30000))},
		"invalid --addr":           {Addrs: new("10.0.0")},
		"--trusted-proxies":        {TrustedProxies: new("lb.example")},
		"--proxy-protocol: ":       {ProxyProtocol: new("lb.example")},
		"invalid --dns-server":     {DNSServer: new("dns.example")},
	} {
		c.send(admin, change, setup, want)
	}
	c.send(shopUser, change, api.HTTPSetup{AccessLog: new(true)}, "ask an admin")
	c.send(admin, change, api.HTTPSetup{DNSServer: new("10.0.0.53"), TrustedProxies: new("10.1.0.9/24")}, "")
	c.send(admin, change, api.HTTPSetup{AccessLog: new(true), TrustedProxies: new("")}, "")
	const want = `{"AccessLog":true,"DNSServer":"10.0.0.53:53"}`
	if got := c.send(admin, "GET /shoal/http/settings", nil, ""); strings.TrimSpace(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestHTTPRoutesShowNoKeys(t *testing.T) {
	c, pair := newHTTPManager(t), api.KeyPair{Chain: []byte("chain"), Key: []byte("key")}
	c.send(admin, "GET /shoal/http/ca", nil, "does not exist yet")
	c.create(site("shop_web", "http.host=a.example"))
	c.create(site("shop_new", "http.host.81=a.example", "http.weight=5"))
	c.send(admin, "POST /shoal/http/renew?name=a.example", nil, "has not processed")
	c.send(admin, "POST /shoal/http/renew?name=b.example", nil, "no service has the host name")
	next := c.store.View().Cluster().Copy()
	next.HTTP.InternalCA, next.HTTP.ACME.Key = pair, pair.Key
	next.HTTP.NextInternalCA, next.HTTP.ACME.NextKey = pair, pair.Key
	c.commit(api.Update(next), api.Create(&api.Certificate{ID: "c", Name: "a.example", KeyPair: pair, NotAfter: epoch,
		Revocations: []api.Revocation{{KeyPair: pair}}}))
	for _, request := range []string{"POST /shoal/http/renew?name=A.example.", "GET /shoal/http", "GET /shoal/http/ca",
		"GET /shoal/http/settings", "POST /shoal/http/settings", "GET /swarm", "GET /info",
		"POST /shoal/http/revoke?name=a.example", "GET /shoal/http/revocations", "POST /shoal/http/rotate-ca"} {
		got := c.send(admin, request, struct{}{}, "")
		if strings.Contains(got, `"a2V5"`) || strings.Contains(got, `"key"`) { // JSON encodes bytes in base64
			t.Errorf("%s shows a key: %s", request, got)
		}
	}
	var routes []api.HTTPRoute
	c.get("/shoal/http", &routes)
	want := api.HTTPRoute{Host: "a.example", Service: "shop_new", Port: 81, Percent: 5, DesiredTasks: 1,
		TLS: labels.TLSInternal, NotAfter: epoch, Renewing: true}
	if len(routes) != 2 || routes[0] != want || routes[1].Percent != 95 {
		t.Errorf("got %+v", routes)
	}
}
