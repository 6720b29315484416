package dockerapi

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
)

// authority returns a certificate authority of a user, as PEM.
func authority(t *testing.T, made time.Time) (cert, key string) {
	t.Helper()
	root, err := ca.NewRoot(made)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := root.KeyPEM()
	if err != nil {
		t.Fatal(err)
	}
	return string(root.CertPEM()), string(raw)
}

// newUpgraded is newManager with the newest protocol version.
func newUpgraded(t *testing.T) *cluster {
	c := newManager(t)
	self, swarm := c.self().Copy(), c.store.View().Cluster().Copy()
	self.Description = api.WithVersion(self.Description, api.ProtocolVersion)
	c.commit(api.Update(self))
	if !swarm.RaiseVersion(c.store.View().Nodes()) {
		t.Fatal("the cluster version does not rise")
	}
	c.commit(api.Update(swarm))
	return c
}

// updateCA sends the swarm's spec back with another CAConfig, as docker's client does.
func (c *cluster) updateCA(change func(*swarm.CAConfig)) (int, string) {
	var now swarm.Swarm
	c.get("/swarm", &now)
	change(&now.Spec.CAConfig)
	return c.do("POST", fmt.Sprintf("/swarm/update?version=%d", now.Version.Index), now.Spec)
}

func TestSwarmCARotate(t *testing.T) {
	c := newUpgraded(t)
	before := c.store.View().Cluster()
	if code, body := c.updateCA(func(s *swarm.CAConfig) { s.ForceRotate++ }); code != 200 {
		t.Fatalf("%d %s", code, body)
	}
	got := c.store.View().Cluster()
	r := got.CARotation
	if r.Phase != api.CATrust || string(got.CACert) != string(before.CACert) || got.JoinTokens != before.JoinTokens ||
		!got.RootRotationInProgress {
		t.Errorf("the change has not begun with trust: %+v", r)
	}
	next, err := ca.ParseRoot(r.Cert, r.Key)
	if err != nil {
		t.Fatal(err)
	}
	if token, err := ca.ParseToken(r.JoinTokens.Worker); err != nil || !token.Pins(next.Cert) {
		t.Errorf("the next join token is not for the next authority: %v", err)
	}
	var shown swarm.Swarm
	if text := c.get("/swarm", &shown); strings.Contains(text, "PRIVATE") || shown.TLSInfo.TrustRoot != string(r.Cert) {
		t.Errorf("shown: %s", text)
	}
	if code, body := c.updateCA(func(s *swarm.CAConfig) { s.NodeCertExpiry = 2 * time.Hour }); code != 200 {
		t.Errorf("%d %s", code, body)
	}
	if now := c.store.View().Cluster().CARotation; string(now.Cert) != string(r.Cert) {
		t.Error("another setting began another change")
	}
}

func TestSwarmCAOfUsers(t *testing.T) {
	c := newUpgraded(t)
	cert, key := authority(t, time.Now())
	other, _ := authority(t, time.Now())
	old, oldKey := authority(t, time.Now().Add(-30*365*24*time.Hour))
	cfssl := func(url, cert string) []*swarm.ExternalCA {
		return []*swarm.ExternalCA{{Protocol: swarm.ExternalCAProtocolCFSSL, URL: url, CACert: cert}}
	}
	for _, tt := range []struct {
		name string
		set  swarm.CAConfig
		want string
	}{
		{"no key", swarm.CAConfig{SigningCACert: cert},
			"the CA certificate has no signing key: specify --ca-key, or an --external-ca that has the key"},
		{"the key of another", swarm.CAConfig{SigningCACert: other, SigningCAKey: key},
			"the CA key does not match the CA certificate"},
		{"no certificate at all", swarm.CAConfig{SigningCACert: "x", SigningCAKey: key},
			"invalid CA certificate: no certificate in the PEM data"},
		{"over", swarm.CAConfig{SigningCACert: old, SigningCAKey: oldKey},
			"the CA certificate is only valid from"},
		{"plain HTTP", swarm.CAConfig{SigningCACert: cert, ExternalCAs: cfssl("http://ca/sign", cert)},
			"use an https URL"},
		{"an external one that does not answer",
			swarm.CAConfig{SigningCACert: cert, ExternalCAs: cfssl("https://down/sign", cert)},
			"no external CA could issue a certificate for this root CA: connection refused"},
		{"an external one for another",
			swarm.CAConfig{SigningCACert: cert, ExternalCAs: cfssl("https://ca/sign", other)},
			"the CA certificate has no signing key"},
		{"an external one with no certificate", swarm.CAConfig{ExternalCAs: cfssl("https://ca/sign", "x")},
			"external CA https://ca/sign: invalid CA certificate: no certificate in the PEM data"},
	} {
		code, body := c.updateCA(func(s *swarm.CAConfig) { *s = tt.set })
		if code != 400 || !strings.Contains(body, tt.want) {
			t.Errorf("%s: %d %s", tt.name, code, body)
		}
	}
	if code, body := c.updateCA(func(s *swarm.CAConfig) { s.SigningCACert, s.SigningCAKey = cert, key }); code != 200 {
		t.Fatalf("%d %s", code, body)
	}
	got := c.store.View().Cluster()
	if string(got.CARotation.Cert) != cert || string(got.CARotation.Key) != key ||
		got.Spec.CAConfig.SigningCAKey != "" {
		t.Errorf("%+v", got.CARotation)
	}
	if code, body := c.updateCA(func(s *swarm.CAConfig) {
		s.SigningCACert, s.ExternalCAs = other, cfssl("https://ca/sign", other)
	}); code != 200 {
		t.Fatalf("%d %s", code, body)
	}
	if got := c.store.View().Cluster(); string(got.CARotation.Cert) != other || len(got.CARotation.Key) != 0 {
		t.Errorf("an external authority: %+v", got.CARotation)
	}
}

// TestExternalCAsStayAsTyped: as in Docker, an external authority may belong to another root certificate than the
// swarm's, and one without a certificate belongs to the swarm's. It does not follow the swarm to the next one.
func TestExternalCAsStayAsTyped(t *testing.T) {
	c := newUpgraded(t)
	cert, key := authority(t, time.Now())
	typed := []*swarm.ExternalCA{
		{Protocol: "cfssl", URL: "https://one.example"}, {Protocol: "cfssl", URL: "https://two.example", CACert: cert}}
	if code, body := c.updateCA(func(s *swarm.CAConfig) { s.ExternalCAs = typed }); code != 200 {
		t.Fatalf("%d %s", code, body)
	}
	first := c.store.View().Cluster()
	if got := first.Spec.CAConfig.ExternalCAs; !reflect.DeepEqual(got, typed) {
		t.Errorf("stored: %+v %+v", got[0], got[1])
	}
	asked := func(root []byte) (urls []string) {
		for _, e := range c.store.View().Cluster().Spec.CAConfig.ExternalCAs {
			if ca.SignsFor(e, root) {
				urls = append(urls, e.URL)
			}
		}
		return urls
	}
	if got := asked(first.CACert); !slices.Equal(got, []string{"https://one.example"}) {
		t.Errorf("of the swarm's authority: %s", got)
	}
	if code, body := c.updateCA(func(s *swarm.CAConfig) { s.SigningCACert, s.SigningCAKey = cert, key }); code != 200 {
		t.Fatalf("%d %s", code, body)
	}
	if got := asked([]byte(cert)); !slices.Equal(got, []string{"https://two.example"}) {
		t.Errorf("of the next authority: %s", got)
	}
	if got := asked(first.CACert); !slices.Equal(got, []string{"https://one.example"}) {
		t.Errorf("of the former authority: %s", got)
	}
}

func TestFirstCA(t *testing.T) {
	cert, _ := authority(t, time.Now())
	for _, tt := range []struct {
		set  swarm.CAConfig
		want string
	}{
		{swarm.CAConfig{ExternalCAs: []*swarm.ExternalCA{{Protocol: "cfssl", URL: "https://ca.example"}}}, ""},
		{swarm.CAConfig{ExternalCAs: []*swarm.ExternalCA{{Protocol: "cfssl", URL: "ca.example"}}},
			"use an https URL"},
		{swarm.CAConfig{SigningCACert: cert}, "create the swarm first"},
	} {
		req := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", Spec: swarm.Spec{CAConfig: tt.set}}
		code, body := newCluster(t).do("POST", "/swarm/init", req)
		if tt.want == "" && code != 200 || tt.want != "" && (code != 400 || !strings.Contains(body, tt.want)) {
			t.Errorf("%+v: %d %s", tt.set, code, body)
		}
	}
}

// TestPastedValues: what people paste around addresses, keys and tokens does not reach the node.
func TestPastedValues(t *testing.T) {
	c := newCluster(t)
	if code, body := c.do("POST", "/swarm/init", swarm.InitRequest{ListenAddr: "0.0.0.0:2377\r\n"}); code != 200 {
		t.Errorf("%d %s", code, body)
	}
	cert, _ := authority(t, time.Now())
	if code, body := c.updateCA(func(s *swarm.CAConfig) {
		s.ExternalCAs = []*swarm.ExternalCA{{Protocol: "cfssl", URL: " https://ca.example ", CACert: "\ufeff" + cert}}
	}); code != 200 {
		t.Errorf("%d %s", code, body)
	}
	if e := c.store.View().Cluster().Spec.CAConfig.ExternalCAs[0]; e.URL != "https://ca.example" {
		t.Errorf("stored: %q", e.URL)
	}
}
