package certs

import (
	"bytes"
	"crypto/x509"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"shoal/control/api"
	"shoal/control/api/labels"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// plannedAccount is for tests of the planner, which sends no requests.
var plannedAccount = api.ACMEAccount{Directory: "https://ca.invalid/dir", URL: "https://ca.invalid/account"}

func TestInternalCA(t *testing.T) {
	w := newWorld(t)
	w.deploy("shop", labels.TLSInternal)
	wake, first := w.settle(noon).wake, w.cert()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(w.store.View().Cluster().HTTP.InternalCA.Chain)
	verify := func(now time.Time) {
		t.Helper()
		_, leaf, err := parsePair(w.cert().Chain, w.cert().Key)
		w.must(err)
		_, err = leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots, CurrentTime: now})
		w.must(err)
	}
	verify(noon.Add(-time.Minute))
	if wake.Before(noon.Add(59*day)) || wake.After(noon.Add(60*day)) {
		t.Fatalf("the renewal is at %s", wake)
	}
	w.settle(wake.Add(-time.Second))
	if w.cert() != first {
		t.Error("the certificate changed before its renewal")
	}
	w.settle(wake)
	verify(first.NotAfter.Add(day))
	second := w.cert()
	requested, err := RequestRenewal(wake, w.store.View(), host)
	w.must(err)
	w.commit(api.Update(requested))
	w.settle(wake)
	if bytes.Equal(w.cert().Key, second.Key) || w.cert().RenewNow {
		t.Error("the request for renewal was not completed")
	}
	w.deploy("shop", labels.TLSOff)
	w.settle(wake)
	if w.cert() != nil {
		t.Error("the unused certificate was kept")
	}
}

func TestInternalCertificateFromAWrongClockIsReplaced(t *testing.T) {
	w := newWorld(t)
	w.deploy("shop", labels.TLSInternal)
	w.settle(noon)
	w.settle(noon.Add(400 * day))
	w.settle(noon)
	if c := w.cert(); c.NotBefore.After(noon) || c.NotAfter.Before(noon) {
		t.Errorf("at %s, the certificate is valid from %s to %s", noon, c.NotBefore, c.NotAfter)
	}
}

func TestSecretRotation(t *testing.T) {
	w, first, second := newWorld(t), issue(t, host), issue(t, host)
	expect := func(want api.KeyPair, failure string) {
		t.Helper()
		w.settle(noon)
		if c := w.cert(); !bytes.Equal(c.Chain, want.Chain) || !bytes.Equal(c.Key, want.Key) ||
			(c.Error == "") != (failure == "") || !strings.Contains(c.Error, failure) {
			t.Errorf("got the error %q and the chain\n%s", c.Error, c.Chain)
		}
	}
	w.putSecret("shop_cert", joined(first))
	w.deploy("shop", "secret:cert")
	expect(first, "")
	w.putSecret("shop_cert", joined(issue(t, "other.example")))
	expect(first, "not valid for "+host)
	w.putSecret("shop_cert", joined(second))
	expect(second, "")
	if _, err := RequestRenewal(noon, w.store.View(), host); api.KindOf(err) != api.Invalid {
		t.Errorf("a renewal returns %v", err)
	}
	w.deploy("bank", labels.TLSACME) // another stack must not serve the key while it waits for its own
	expect(api.KeyPair{}, "no ACME account")
}

func TestUnusedACMECertificateIsKeptForAMonth(t *testing.T) {
	w := newWorld(t)
	w.setAccount(plannedAccount)
	w.commit(api.Create(&api.Certificate{ID: "c", Name: host, Issuer: plannedAccount.Directory,
		KeyPair: issue(t, host)}))
	wake := w.settle(noon).wake
	w.settle(wake.Add(-time.Second))
	if c := w.cert(); c == nil || c.Served() || !wake.Equal(noon.Add(30*day)) {
		t.Fatalf("the certificate is served or removed before %s", wake)
	}
	w.settle(wake)
	if w.cert() != nil {
		t.Error("the certificate was not removed")
	}
}

// Every order fails, while users request renewals, redeploy and switch to the internal CA and back.
func TestNoHourHasMoreThanFourFailedOrders(t *testing.T) {
	for seed := range uint64(10) {
		w, now, random := newWorld(t), noon, rand.New(rand.NewPCG(seed, 0))
		w.setAccount(plannedAccount)
		w.deploy("shop", labels.TLSACME)
		var orders []time.Time
		for range 40 {
			if len(w.settle(now).due) > 0 {
				orders = append(orders, now)
				w.edit(func(c *api.Certificate) {
					c.Failures, c.LimitedBy, c.RenewNow = withFailure(c.Failures, now), plannedAccount.Directory, false
				})
			}
			switch random.IntN(6) {
			case 0:
				now = now.Add(11 * time.Minute)
			case 1:
				w.deploy("shop", labels.TLSInternal)
				w.settle(now)
				fallthrough
			case 2:
				w.remove()
				w.settle(now)
				w.deploy("bank", labels.TLSACME)
			default:
				if c, err := RequestRenewal(now, w.store.View(), host); err == nil {
					w.commit(api.Update(c))
				}
			}
		}
		for i := 4; i < len(orders); i++ {
			if orders[i].Sub(orders[i-4]) < time.Hour {
				t.Fatalf("seed %d: orders at %v", seed, orders)
			}
		}
		if len(orders) < 4 {
			t.Fatalf("seed %d: only %d orders were due", seed, len(orders))
		}
	}
}

func TestLimitsDoNotApplyToAnotherCA(t *testing.T) {
	w, until := newWorld(t), noon.Add(7*day)
	w.setAccount(plannedAccount)
	w.deploy("shop", labels.TLSACME)
	w.settle(noon)
	w.edit(func(c *api.Certificate) { c.RateLimitedUntil, c.LimitedBy = until, plannedAccount.Directory })
	if p := w.settle(noon); len(p.due) > 0 || !p.wake.Equal(until) {
		t.Errorf("%d orders are due, and the next pass is at %s", len(p.due), p.wake)
	}
	w.setAccount(api.ACMEAccount{Directory: "https://other.invalid/dir", URL: "https://other.invalid/account"})
	if len(w.settle(noon).due) != 1 {
		t.Error("the order waits for the previous CA's limit")
	}
}

func TestRenewalWindow(t *testing.T) {
	for name, c := range map[string]struct{ start, end, want time.Duration }{
		"no window":            {0, 0, 60},
		"contains the renewal": {58, 61, 60},
		"before a revocation":  {1, 2, 1},
		"too late":             {88, 89, 72},
	} {
		cert := &api.Certificate{NotBefore: noon, RenewAt: noon.Add(60 * day), NotAfter: noon.Add(90 * day)}
		var info acme.RenewalInfo
		if c.end > 0 {
			info.SuggestedWindow.Start, info.SuggestedWindow.End = noon.Add(c.start*day), noon.Add(c.end*day)
			info.SelectedTime = info.SuggestedWindow.Start
		}
		schedule(cert, info)
		if !cert.RenewAt.Equal(noon.Add(c.want*day)) || cert.RefreshAt.IsZero() {
			t.Errorf("%s: renewal at %s, refresh at %s", name, cert.RenewAt, cert.RefreshAt)
		}
	}
}
