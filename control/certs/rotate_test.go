package certs

import (
	"bytes"
	"crypto/x509"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/certs/certstest"
)

func (s *site) requestKeyChange() {
	s.Helper()
	account, err := RequestKeyChange(s.account())
	s.must(err)
	s.setAccount(account)
}

// sessionOf returns a session with a copy of the account, as a backup contains it.
func (s *site) sessionOf(account api.ACMEAccount) *session {
	var copied session
	s.must(copied.open(account))
	s.Cleanup(copied.transport.CloseIdleConnections)
	return &copied
}

func (s *site) deactivate() {
	other := s.sessionOf(s.account())
	_, err := other.retire(s.Context())
	s.must(err)
}

func (s *site) changeKeyElsewhere() {
	other := s.sessionOf(s.account())
	key, _ := newKey()
	_, err := other.client.AccountKeyRollover(s.Context(), other.account, key)
	s.must(err)
}

// expectReplaced checks that the previous account is useless, and that the cluster can still obtain certificates.
func (s *site) expectReplaced(previous api.ACMEAccount, result string) {
	s.Helper()
	a := s.account()
	if len(a.NextKey) > 0 || bytes.Equal(a.Key, previous.Key) || a.Thumbprint == previous.Thumbprint ||
		!strings.Contains(a.KeyChange, result) {
		s.Fatalf("the key was not replaced, or the result is not %q: %q", result, a.KeyChange)
	}
	other := s.sessionOf(previous)
	order := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: host}}}
	if _, err := other.client.NewOrder(s.Context(), other.account, order); err == nil {
		s.Error("the previous key can still place orders")
	}
	s.renew()
	s.lead()
	s.valid()
}

func TestKeyChange(t *testing.T) {
	t.Parallel()
	const sameAccount, deactivated = "replaced the key of the account", "is deactivated"
	unsupported := func(s *site) { s.ca.Fail(certstest.KeyChange, 405, 405, 405) }
	for name, c := range map[string]struct {
		prepare func(*site)
		// crash is the request after which the first leader fails.
		crash  certstest.Step
		result string
	}{
		"supported":                {func(*site) {}, "", sameAccount},
		"crash after the change":   {func(*site) {}, certstest.KeyChange, sameAccount},
		"not implemented":          {func(s *site) { s.ca.Fail(certstest.KeyChange, 501, 501, 501) }, "", deactivated},
		"crash after deactivating": {unsupported, certstest.UpdateAccount, deactivated},
		"deactivated account":      {(*site).deactivate, "", deactivated},
		"crash after registering":  {(*site).deactivate, certstest.NewAccount, deactivated},
		"key changed elsewhere":    {(*site).changeKeyElsewhere, "", "ask the CA to deactivate it"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			previous := s.account()
			c.prepare(s)
			s.requestKeyChange()
			if c.crash != "" {
				s.interrupt(c.crash)
			}
			s.lead()
			s.expectReplaced(previous, c.result)
			if (s.account().URL == previous.URL) != (c.result == sameAccount) {
				t.Errorf("the account was %s and is %s", previous.URL, s.account().URL)
			}
		})
	}
}

func TestKeyChangeWaitsForABusyCA(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	previous, i := s.account(), s.issuer()
	s.ca.Fail(certstest.KeyChange, http.StatusTooManyRequests)
	s.requestKeyChange()
	s.drive(i)
	s.expectError("failed to replace the ACME account key")
	s.expectCounts(0, 0)
	if s.account().Thumbprint == previous.Thumbprint {
		t.Error("the proxies still answer challenges for the previous key")
	}
	s.requestKeyChange() // it skips the delay
	s.drive(i)
	s.expectReplaced(previous, "replaced the key of the account")
}

// A restored backup has the previous key, and can also have the request to replace that key.
func TestRestoredBackup(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	before := s.account()
	s.requestKeyChange()
	during := s.account()
	s.lead()
	s.deactivate()
	for _, backup := range []api.ACMEAccount{before, during} {
		s.setAccount(backup)
		s.lead()
		s.renew()
		s.lead()
		s.expectError("netctl http rotate-key")
		s.requestKeyChange()
		s.lead()
		s.expectReplaced(backup, "created the account")
	}
}

func TestRegisteringAgainClearsFailures(t *testing.T) {
	t.Parallel()
	for _, lose := range []func(*site){(*site).deactivate, (*site).changeKeyElsewhere} {
		s := newSite(t)
		previous, i := s.account(), s.issuer()
		lose(s)
		s.drive(i)
		s.expectError("create a new account")
		account, err := SetUpAccount(s.Context(), previous, api.HTTPSetup{AcceptTerms: true})
		s.must(err)
		if account.Thumbprint == previous.Thumbprint {
			t.Error("the new account has the previous key")
		}
		s.setAccount(account)
		s.drive(i)
		s.valid()
	}
}

func TestAccountOfAnotherDirectory(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	previous := s.account()
	previous.Directory += "-other"
	for _, usable := range []bool{true, false} {
		if !usable { // as between two provisioners of step-ca
			s.ca.Fail(certstest.UpdateAccount, http.StatusUnauthorized)
		}
		account, err := SetUpAccount(s.Context(), previous, api.HTTPSetup{AcceptTerms: true,
			Directory: &s.ca.Directory, DirectoryCA: new(string(s.ca.DirectoryCA))})
		s.must(err)
		if (account.URL == previous.URL) != usable {
			t.Errorf("the account was %s and is %s", previous.URL, account.URL)
		}
	}
}

// A CA that requires an external account binding rejects the leader's registration.
func TestSetupCompletesAKeyChange(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	previous := s.account()
	s.ca.Fail(certstest.KeyChange, http.StatusMethodNotAllowed)
	s.requestKeyChange()
	account, err := SetUpAccount(s.Context(), s.account(), api.HTTPSetup{AcceptTerms: true})
	s.must(err)
	s.setAccount(account)
	s.expectReplaced(previous, "is deactivated")
}

func TestInternalCARotation(t *testing.T) {
	w := newWorld(t)
	step := func(finish bool) error {
		next := *w.store.View().Cluster()
		var err error
		if next.HTTP, err = RotateInternalCA(noon, &next, finish); err == nil {
			w.commit(api.Update(&next))
			w.settle(noon)
		}
		return err
	}
	trusts := func(root api.KeyPair) bool {
		options := x509.VerifyOptions{DNSName: host, Roots: x509.NewCertPool(), CurrentTime: noon}
		options.Roots.AppendCertsFromPEM(root.Chain)
		_, err := parseCertificates(w.cert().Chain)[0].Verify(options)
		return err == nil
	}
	if err := step(false); api.KindOf(err) != api.NotFound {
		t.Errorf("a rotation without a CA returns %v", err)
	}
	w.deploy("shop", labels.TLSInternal)
	w.settle(noon)
	for range 2 {
		if err := step(true); api.KindOf(err) != api.Conflict {
			t.Errorf("finishing without a new root returns %v", err)
		}
		w.must(step(false))
		installed := w.store.View().Cluster().HTTP
		w.must(step(false))
		if !trusts(installed.InternalCA) {
			t.Error("the certificate changed before clients could install the new root")
		}
		w.must(step(true))
		if !trusts(installed.NextInternalCA) || trusts(installed.InternalCA) {
			t.Error("the certificate is not from the root that the clients have installed")
		}
	}
}

func TestChangeOfCANeedsConfirmation(t *testing.T) {
	const staging, other = "https://acme-staging-v02.api.letsencrypt.org/directory", "https://other.invalid/dir"
	for name, c := range map[string]struct {
		current, issuer string
		setup           api.HTTPSetup
		age             time.Duration
		want            string
	}{
		"to staging":       {api.LetsEncrypt, api.LetsEncrypt, api.HTTPSetup{Directory: new(staging)}, 0, "No browser"},
		"to a private CA":  {api.LetsEncrypt, api.LetsEncrypt, api.HTTPSetup{Directory: new(other)}, 0, host},
		"to the default":   {other, other, api.HTTPSetup{Directory: new("")}, 0, "--replace-certificates"},
		"not replaced yet": {staging, api.LetsEncrypt, api.HTTPSetup{Directory: new(other)}, 0, host},
		"confirmed":        {other, other, api.HTTPSetup{Directory: new(staging), ReplaceCertificates: true}, 0, ""},
		"from staging":     {staging, staging, api.HTTPSetup{Directory: new("")}, 0, ""},
		"back to its CA":   {staging, other, api.HTTPSetup{Directory: new(other)}, 0, ""},
		"same directory":   {other, api.LetsEncrypt, api.HTTPSetup{Directory: new(other)}, 0, ""},
		"another setting":  {other, other, api.HTTPSetup{AccessLog: new(true)}, 0, ""},
		"after its expiry": {other, other, api.HTTPSetup{Directory: new(staging)}, 2 * day, ""},
	} {
		w := newWorld(t)
		w.setAccount(api.ACMEAccount{Directory: c.current, URL: "https://ca.invalid/account"})
		w.deploy("shop", labels.TLSACME)
		w.commit(api.Create(&api.Certificate{ID: "c", Name: host, Issuer: c.issuer, NotAfter: noon.Add(day)}))
		err := CheckChangeOfCA(noon.Add(c.age), w.store.View(), c.setup)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
		w.settle(noon)
		if (w.cert().Warning != "") != (c.issuer == staging) {
			t.Errorf("%s: the warning is %q", name, w.cert().Warning)
		}
	}
}

// An older leader would not complete the requests, and would forget the new keys.
func TestRotationsRequireUpgradedManagers(t *testing.T) {
	w := newWorld(t)
	w.deploy("shop", labels.TLSInternal)
	w.settle(noon)
	w.edit(func(c *api.Certificate) { c.Issuer = plannedAccount.Directory })
	old := *w.store.View().Cluster()
	old.ClusterVersion.Managers = api.HTTPVersion
	w.commit(api.Update(&old))
	withKey, withRoot := *w.store.View().Cluster(), *w.store.View().Cluster()
	revoked, err := RequestRevocation(noon, host, w.cert(), false)
	w.must(err)
	withKey.HTTP.ACME, err = RequestKeyChange(plannedAccount)
	w.must(err)
	withRoot.HTTP, err = RotateInternalCA(noon, &withRoot, false)
	w.must(err)
	for _, o := range []api.Object{revoked, &withKey, &withRoot} {
		if err := w.propose(t.Context(), []api.Op{api.Update(o)}); api.KindOf(err) != api.Unavailable {
			t.Errorf("storing a %s returns %v", o.ObjectKind(), err)
		}
	}
}
