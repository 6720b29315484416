package certs

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/certs/certstest"
	"shoal/internal/wait"
)

var loopback = netip.MustParseAddr("127.0.0.1")

// site is a world with Pebble, an account, and a service whose name resolves to a responder for challenges.
type site struct {
	*world
	ca        *certstest.CA
	responder netip.AddrPort
	// foreign makes the responder act as a server outside the cluster.
	foreign atomic.Bool
	log     bytes.Buffer
	logger  *slog.Logger
}

func newSite(t *testing.T) *site {
	s := &site{world: newWorld(t)}
	s.logger = slog.New(slog.NewTextHandler(&s.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	s.responder = serve(t, func(w http.ResponseWriter, r *http.Request) {
		if s.foreign.Load() {
			http.NotFound(w, r)
			return
		}
		fmt.Fprint(w, path.Base(r.URL.Path)+"."+s.account().Thumbprint)
	})
	s.useNewCA()
	s.deploy("shop", labels.TLSACME)
	t.Cleanup(func() {
		for _, key := range [][]byte{s.cert().Key, s.cert().Order.Key, s.account().Key, s.account().NextKey} {
			if len(key) > 0 && showsKey(s.log.String()+s.cert().Error, key) {
				t.Errorf("a private key is in the log or the error:\n%s", &s.log)
			}
		}
	})
	return s
}

func (s *site) account() api.ACMEAccount { return s.store.View().Cluster().HTTP.ACME }

func (s *site) useNewCA() {
	ca, err := certstest.Start(certstest.Config{Addr: loopback, ChallengePort: s.responder.Port(), Lifetime: 90 * day})
	s.must(err)
	s.Cleanup(func() { s.must(ca.Close()) })
	ca.SetRecords(host, loopback)
	account, err := SetUpAccount(s.Context(), s.account(), api.HTTPSetup{Email: new("a@example.com"), AcceptTerms: true,
		Directory: &ca.Directory, DirectoryCA: new(string(ca.DirectoryCA))})
	s.must(err)
	s.ca = ca
	s.setAccount(account)
}

func (s *site) issuer() *Issuer {
	i := NewIssuer(Config{Store: s.store, Propose: s.propose, Logger: s.logger,
		Check: func(ctx context.Context, settings api.HTTPSettings, name string) error {
			return checkServers(ctx, []netip.AddrPort{s.responder}, 443, name, settings.ACME.Thumbprint)
		}})
	i.checkGrace, i.orderPolls = 0, wait.Backoff{Min: 5 * time.Millisecond, Max: 20 * time.Millisecond}
	return i
}

// drive runs the issuer's passes with their jobs, until a pass finds nothing to do now.
func (s *site) drive(i *Issuer) {
	s.Helper()
	for range 10 {
		var jobs sync.WaitGroup
		before := s.store.View().Index()
		i.pass(s.Context(), &jobs)
		jobs.Wait()
		if len(i.finished) == 0 && s.store.View().Index() == before {
			return
		}
		for range len(i.finished) {
			i.noteResult(<-i.finished)
		}
	}
	s.Fatalf("the issuer does not come to rest:\n%s", &s.log)
}

// lead is the whole term of a new leader.
func (s *site) lead() {
	s.Helper()
	s.drive(s.issuer())
}

// runUntil runs the issuer until the stored certificate meets the condition.
func (s *site) runUntil(i *Issuer, done func(*api.Certificate) bool) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { _ = i.Run(ctx) }) // it returns ctx's error
	for {
		changed := s.store.Changed(api.KindCertificate)
		if c := s.cert(); c != nil && done(c) {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			s.Fatalf("the condition was not met, and the last error is %q", s.cert().Error)
		}
	}
}

func (s *site) renew() {
	s.Helper()
	c, err := RequestRenewal(time.Now(), s.store.View(), host)
	s.must(err)
	s.commit(api.Update(c))
}

func (s *site) expectCounts(orders, certificates int) {
	s.Helper()
	gotOrders, got := s.ca.Accepted(certstest.NewOrder), s.ca.Accepted(certstest.Finalize)
	if gotOrders != orders || got != certificates {
		s.Fatalf("%d orders and %d certificates, want %d and %d:\n%s", gotOrders, got, orders, certificates, &s.log)
	}
}

// valid returns the stored certificate, which clients of the CA must accept.
func (s *site) valid() *x509.Certificate {
	s.Helper()
	c, chain := s.cert(), x509.NewCertPool()
	if !c.Served() || c.Error != "" || c.Order.URL != "" || c.RenewNow || len(c.Failures) > 0 {
		s.Fatalf("the order is not complete: %q\n%s", c.Error, &s.log)
	}
	_, leaf, err := parsePair(c.Chain, c.Key)
	s.must(err)
	chain.AppendCertsFromPEM(c.Chain)
	_, err = leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: s.ca.Roots, Intermediates: chain})
	s.must(err)
	return leaf
}

func (s *site) expectError(want string) {
	s.Helper()
	if got := s.cert().Error; !strings.Contains(got, want) {
		s.Fatalf("got the error %q, want %q", got, want)
	}
}

func TestRedeploymentsPlaceNoOrder(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.runUntil(s.issuer(), (*api.Certificate).Served)
	first := s.valid()
	if left := first.NotAfter.Sub(s.cert().RenewAt); left < 18*day-time.Hour || left > 45*day {
		t.Errorf("the renewal starts %s before the expiry", left)
	}
	for range 10 {
		s.remove()
		s.lead()
		if s.cert().Served() {
			t.Fatal("the certificate is served without a route")
		}
		s.deploy("shop", labels.TLSACME)
		s.lead()
	}
	s.expectCounts(1, 1)
	if !s.valid().Equal(first) {
		t.Error("the certificate changed")
	}
}

// interrupt runs a leadership that ends when the CA has accepted the step, before the leader learns of it.
func (s *site) interrupt(step certstest.Step) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
	defer cancel()
	s.ca.After(step, cancel)
	if err := s.issuer().Run(ctx); !errors.Is(err, context.Canceled) {
		s.Fatalf("the order did not reach the step: %v\n%s", err, &s.log)
	}
}

func TestNewLeaderCompletesTheOrder(t *testing.T) {
	t.Parallel()
	for _, step := range certstest.OrderSteps {
		t.Run(string(step), func(t *testing.T) {
			t.Parallel()
			s, orders := newSite(t), 1
			if step == certstest.NewOrder {
				orders = 2 // the first order was not stored, and expires without a certificate
			}
			s.interrupt(step)
			if s.cert().Served() {
				t.Fatal("the former leader stored a certificate")
			}
			s.lead()
			s.valid()
			s.expectCounts(orders, 1)
		})
	}
}

func TestRenewal(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	first, key := s.valid(), s.cert().Key
	s.edit(func(c *api.Certificate) { c.RenewAt = time.Now() })
	s.interrupt(certstest.NewOrder) // this order replaces the certificate, so the next order cannot
	i := s.issuer()
	i.cfg.Check = func(context.Context, api.HTTPSettings, string) error { return errors.New("split-horizon DNS") }
	s.drive(i)
	s.expectCounts(3, 2)
	if s.valid().Equal(first) || bytes.Equal(s.cert().Key, key) {
		t.Error("the certificate or its key was not replaced")
	}
}

func TestRenewalInformation(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.lead()
	suggest := func(start time.Time) {
		response := fmt.Sprintf(`{"suggestedWindow":{"start":%q,"end":%q}}`,
			start.Format(time.RFC3339), start.Add(time.Hour).Format(time.RFC3339))
		s.must(s.ca.Store.SetARIResponse(s.valid().SerialNumber, response))
		if s.cert().RefreshAt.IsZero() {
			t.Fatal("no refresh is scheduled")
		}
		s.edit(func(c *api.Certificate) { c.RefreshAt = time.Now() })
		s.lead()
	}
	tomorrow := time.Now().Add(day).Truncate(time.Second)
	suggest(tomorrow)
	s.expectCounts(1, 1)
	if at := s.cert().RenewAt; at.Before(tomorrow) || at.After(tomorrow.Add(time.Hour+time.Second)) {
		t.Errorf("the renewal is at %s, and the window starts at %s", at, tomorrow)
	}
	suggest(time.Now().Add(-day))
	s.expectCounts(2, 2)
}

func TestRetryAfterOutlastsTheLeader(t *testing.T) {
	t.Parallel()
	s, began := newSite(t), time.Now()
	s.ca.RateLimit(3 * time.Hour)
	s.lead()
	s.expectError("too many new orders: Shoal tries again")
	if until := s.cert().RateLimitedUntil.Add(-3 * time.Hour); until.Before(began) || until.After(time.Now()) {
		t.Fatalf("the limit lasts until %s", s.cert().RateLimitedUntil)
	}
	s.ca.RateLimit(0)
	s.lead()
	s.expectCounts(0, 0)
	if _, err := RequestRenewal(time.Now(), s.store.View(), host); api.KindOf(err) != api.Conflict {
		t.Errorf("a renewal returns %v", err)
	}
	s.edit(func(c *api.Certificate) { c.RateLimitedUntil = time.Now() })
	s.lead()
	s.valid()
}

func TestFailedValidationsAreLimited(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.foreign.Store(true)
	s.settle(time.Now())
	for n := 1; n <= failuresPerHour; n++ {
		s.renew() // it skips the check
		s.lead()
		s.expectError("point to this cluster")
		s.foreign.Store(false)
		s.lead()
		s.expectCounts(n, 0)
		s.foreign.Store(true)
	}
	if _, err := RequestRenewal(time.Now(), s.store.View(), host); api.KindOf(err) != api.Conflict {
		t.Errorf("a fifth order returns %v", err)
	}
	s.foreign.Store(false)
	s.useNewCA()
	s.lead()
	s.valid()
}

func TestWrongDNSRecordPlacesNoOrder(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.ca.SetRecords(host)
	i := s.issuer()
	i.cfg.Check = func(ctx context.Context, _ api.HTTPSettings, name string) error {
		return CheckReachable(ctx, api.HTTPSettings{DNSServer: s.ca.Server}, name)
	}
	s.runUntil(i, func(c *api.Certificate) bool { return c.Error != "" })
	s.expectError(host + " has no DNS record")
	s.ca.SetRecords(host, loopback)
	s.foreign.Store(true)
	s.runUntil(s.issuer(), func(c *api.Certificate) bool {
		if strings.Contains(c.Error, "where another server responds") && s.foreign.Load() {
			s.expectCounts(0, 0)
			s.foreign.Store(false)
		}
		return c.Served()
	})
	s.valid()
	s.expectCounts(1, 1)
}

func TestRequestedRenewalBacksOffIfNothingCanBeStored(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	s.renew()
	i := s.issuer()
	i.cfg.Propose = func(context.Context, []api.Op) error { return errors.New("no quorum") }
	s.drive(i)
	s.expectCounts(1, 0)
}

func TestSetUpAccount(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.settle(time.Now())
	before := s.account()
	after, err := SetUpAccount(s.Context(), before, api.HTTPSetup{Email: new("b@example.com")})
	s.must(err)
	if after.URL != before.URL || after.Thumbprint != before.Thumbprint || after.Email != "b@example.com" {
		t.Errorf("the account is now %s with the address %s", after.URL, after.Email)
	}
	_, err = SetUpAccount(s.Context(), before, api.HTTPSetup{DirectoryCA: new(string(issue(t, host).Chain))})
	if err == nil || !strings.Contains(err.Error(), "cannot verify the ACME server") {
		t.Errorf("another root returns %v", err)
	}
}
