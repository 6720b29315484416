package dockerapi

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
)

const testDirectory = "https://ca.invalid/dir"

// newACMEManager returns a cluster with an account, a site with a valid certificate, and an unused certificate.
func newACMEManager(t *testing.T) *cluster {
	c := newHTTPManager(t)
	c.editHTTP(func(s *api.HTTPSettings) {
		s.ACME = api.ACMEAccount{Directory: testDirectory, URL: testDirectory + "/account", Key: []byte("key")}
	})
	c.create(site("shop_web", "http.host=a.shop.example", "http.tls=acme"))
	for name, issuer := range map[string]string{
		"a.shop.example": testDirectory, "unused.example": testDirectory, "internal.example": labels.TLSInternal,
	} {
		c.commit(api.Create(&api.Certificate{ID: api.NewID(), Name: name, Issuer: issuer,
			KeyPair: api.KeyPair{Chain: []byte("chain")}, NotAfter: time.Now().Add(time.Hour)}))
	}
	return c
}

func (c *cluster) editHTTP(edit func(*api.HTTPSettings)) {
	next := c.store.View().Cluster().Copy()
	edit(&next.HTTP)
	c.commit(api.Update(next))
}

func TestOnlyAdminsReplaceKeys(t *testing.T) {
	reader := access.Caller{UserSpec: api.UserSpec{Name: "rita", Role: api.RoleReader}}
	for _, route := range routes.All() {
		for _, caller := range []access.Caller{shopUser, reader} {
			allowed := caller.CheckRoute(route) == nil
			if allowed && strings.HasPrefix(route.String(), "POST /shoal/http/") {
				t.Errorf("a %s may call %s", caller.Role, route)
			}
		}
	}
}

func TestChangeOfCAIsRejectedBeforeRegistering(t *testing.T) {
	setup := api.HTTPSetup{Directory: new("https://other.invalid/dir")}
	c := newACMEManager(t)
	c.send(admin, "POST /shoal/http/settings", setup, "add --replace-certificates")
	setup.ReplaceCertificates = true
	c.send(admin, "POST /shoal/http/settings", setup, "needs a contact address")
}

func TestRevocationRequests(t *testing.T) {
	const revoke, pending = "POST /shoal/http/revoke", "GET /shoal/http/revocations"
	c := newACMEManager(t)
	for query, want := range map[string]string{
		"": "either host names or --all", "?all=1&name=a.shop.example": "either host names or --all",
		"?name=a.shop.example&name=b.example": "b.example has no valid certificate",
		"?name=internal.example":              "netctl http rotate-ca",
	} {
		c.send(admin, revoke+query, nil, want)
	}
	for _, step := range [][2]string{
		{pending, `[]`},
		{revoke + "?name=A.shop.example&name=a.shop.example.", `{"Hosts":["a.shop.example"]}`},
		{revoke + "?all=1", `{"Hosts":["a.shop.example","unused.example"]}`},
		{pending, `[{"Host":"a.shop.example"},{"Host":"unused.example"}]`},
	} {
		if got := strings.TrimSpace(c.send(admin, step[0], nil, "")); got != step[1] {
			t.Errorf("%s: got %s, want %s", step[0], got, step[1])
		}
	}
}

// The key of an unfinished change can be in a stolen backup, so a request must end with a key that is newer.
func TestKeyRotationDoesNotEndWithAnEarlierKey(t *testing.T) {
	newHTTPManager(t).send(admin, "POST /shoal/http/rotate-key", nil, "has no ACME account")
	c := newACMEManager(t)
	c.editHTTP(func(s *api.HTTPSettings) { s.ACME.NextKey, s.ACME.KeyChange = []byte("stolen"), "failed" })
	response := make(chan string)
	go func() {
		defer close(response)
		response <- c.send(admin, "POST /shoal/http/rotate-key", nil, "")
	}()
	for { // the leader's part
		changed := c.store.Changed(api.KindCluster)
		if a := c.store.View().Cluster().HTTP.ACME; len(a.NextKey) > 0 && a.KeyChange == "" {
			c.editHTTP(func(s *api.HTTPSettings) {
				s.ACME.Key, s.ACME.NextKey, s.ACME.KeyChange = a.NextKey, nil, "done"
			})
		}
		select {
		case <-changed:
		case text := <-response:
			var got api.ACMEAccount
			if err := json.Unmarshal([]byte(text), &got); err != nil || got.KeyChange != "done" || got.Key != nil ||
				!strings.Contains(string(c.store.View().Cluster().HTTP.ACME.Key), "PRIVATE KEY") {
				t.Errorf("got %s", text)
			}
			return
		}
	}
}
