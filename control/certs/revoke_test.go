package certs

import (
	"bytes"
	"crypto/x509"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/certs/certstest"
)

// revoke requests the revocation of the name's certificate.
func (s *site) revoke(immediate bool) {
	s.Helper()
	c, err := RequestRevocation(time.Now(), host, s.cert(), immediate)
	s.must(err)
	s.commit(api.Update(c))
}

func (s *site) expectRevoked(leaf *x509.Certificate, want bool) {
	s.Helper()
	if got := s.ca.Store.GetRevokedCertificateBySerial(leaf.SerialNumber) != nil; got != want {
		s.Fatalf("revoked is %t, want %t:\n%s", got, want, &s.log)
	}
}

func TestRevocationFollowsTheReplacement(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	first, key := s.valid(), s.cert().Key
	s.ca.Fail(certstest.NewOrder, http.StatusForbidden, http.StatusForbidden)
	s.revoke(false)
	s.lead()
	s.expectRevoked(first, false)
	if got := RevocationObstacle(s.cert()); !strings.Contains(got, "--immediately") {
		t.Errorf("the obstacle is %q", got)
	}
	s.edit(clearLimits) // the delay has passed
	s.interrupt(certstest.Revoke)
	s.lead()
	s.expectRevoked(first, true)
	s.expectRevoked(s.valid(), false)
	s.expectCounts(2, 2)
	if c := s.cert(); bytes.Equal(c.Key, key) || len(c.Revocations) > 0 || c.Warning != "" {
		t.Errorf("the revocation is not complete: %q, %q", c.Warning, c.RevocationError())
	}
}

func TestImmediateRevocationNeedsNoAccount(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	first := s.valid()
	s.deactivate()
	s.revoke(true)
	s.lead()
	s.expectRevoked(first, true)
	if !strings.Contains(s.cert().Warning, "is revoked") {
		t.Errorf("the warning is %q", s.cert().Warning)
	}
	s.requestKeyChange()
	s.lead()
	s.expectRevoked(s.valid(), false)
}

func TestRedeploymentServesNoRevokedCertificate(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	first, i := s.valid(), s.issuer()
	s.remove()
	s.drive(i)
	s.ca.Fail(certstest.Revoke, http.StatusForbidden)
	s.revoke(false)
	s.drive(i)
	if c := s.cert(); len(c.Chain) > 0 || !strings.Contains(c.RevocationError(), "failed to revoke") {
		t.Fatalf("the certificate is kept, or the error is %q", c.RevocationError())
	}
	s.deploy("shop", labels.TLSACME)
	s.drive(i) // the failed revocation does not delay the order
	s.expectRevoked(s.valid(), false)
	s.repeat(i)
	s.expectRevoked(first, true)
}

func TestRevocationDiscardsTheKeyOfAnOpenOrder(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	s.renew()
	stolen := make(chan []byte, 1)
	s.ca.After(certstest.Download, func() {
		stolen <- s.cert().Order.Key
		s.revoke(false)
	})
	s.lead()
	s.valid()
	if bytes.Equal(s.cert().Key, <-stolen) {
		t.Error("the new certificate has a key that was stored before the revocation")
	}
}

func TestRevocationEndsWithTheCertificate(t *testing.T) {
	w := newWorld(t)
	w.commit(api.Create(&api.Certificate{ID: "c", Name: host, Revocations: []api.Revocation{
		{KeyPair: issue(t, host), NotAfter: noon.Add(day)}}}))
	for _, at := range []time.Time{noon, noon.Add(day - time.Second)} {
		if len(w.settle(at).revocations) != 1 {
			t.Errorf("the revocation is not due at %s", at)
		}
	}
	w.settle(noon.Add(day))
	if w.cert() != nil {
		t.Error("the unused name was kept")
	}
}
