// Package certs obtains and renews the certificates of the HTTP proxy. It runs on the leader, and stores each
// certificate in Raft together with its open order and its failures. A new leader therefore completes the orders of
// the previous leader and respects the same rate limits.
//
// The package never answers a challenge or serves TLS. The proxies do both, see dataplane/httpproxy.
package certs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/store"
	"shoal/internal/wait"
)

const (
	// jobsMax limits the names for which the leader contacts the CA or checks DNS concurrently.
	jobsMax = 16
	// batchSize limits the certificates in one Raft entry.
	batchSize = 50
	// passPause is the least time between two passes over all names.
	passPause = 50 * time.Millisecond
	// clockCheck is the longest sleep. Timers do not notice when the clock is set or the machine is suspended.
	clockCheck = time.Minute
	// jobTimeout limits one attempt. An order that is still open then is continued by the next attempt.
	jobTimeout = 5 * time.Minute
	// Let's Encrypt allows an account 300 new orders in three hours.
	ordersBurst   = 300
	orderInterval = 36 * time.Second
	// checkGrace is how long a failed reachability check is not reported, because the proxies may still be starting.
	checkGrace = 3 * time.Second
)

// Delays after failures that do not count against the CA's limits.
var (
	checkBackoff = wait.Backoff{Min: 100 * time.Millisecond, Max: time.Minute}
	caBackoff    = wait.Backoff{Min: 5 * time.Second, Max: 30 * time.Minute}
)

// Config configures an Issuer.
type Config struct {
	Store *store.Store
	// Propose commits operations. It must fail on a manager that is no longer the leader.
	Propose func(context.Context, []api.Op) error
	Logger  *slog.Logger
	// Check tests a name before its first order. The default is CheckReachable.
	Check func(ctx context.Context, settings api.HTTPSettings, name string) error
}

// Issuer maintains the certificates during one leadership.
type Issuer struct {
	cfg    Config
	orders *rate.Limiter
	// checkGrace is the constant of that name, except in tests.
	checkGrace time.Duration
	// finished receives the result of each job. Only Run uses the other fields.
	finished chan result
	running  map[string]bool
	retries  map[string]retry
	settings api.HTTPSettings
}

// retry delays the next job for a name. It is not stored, because its causes cost nothing at the CA.
type retry struct {
	since, next time.Time
	delay       time.Duration
	// version is the certificate's version in the failed job. Only a later request for renewal skips the delay.
	version uint64
}

type result struct {
	cert *api.Certificate
	err  error
}

// NewIssuer returns an Issuer.
func NewIssuer(cfg Config) *Issuer {
	if cfg.Check == nil {
		cfg.Check = CheckReachable
	}
	return &Issuer{cfg: cfg, orders: rate.NewLimiter(rate.Every(orderInterval), ordersBurst), checkGrace: checkGrace,
		finished: make(chan result, jobsMax), running: map[string]bool{}, retries: map[string]retry{}}
}

// Run maintains the certificates until ctx ends, and then returns ctx's error.
func (i *Issuer) Run(ctx context.Context) error {
	var jobs sync.WaitGroup
	defer jobs.Wait()
	for {
		changed := i.cfg.Store.Changed(api.KindService, api.KindCertificate, api.KindCluster, api.KindSecret)
		began := time.Now()
		var alarm <-chan time.Time
		if wake := i.pass(ctx, &jobs); !wake.IsZero() {
			alarm = time.After(min(time.Until(wake), clockCheck))
		}
		// A pass reads all names, so the pause keeps it from taking more than a fifth of a CPU.
		if err := wait.Sleep(ctx, max(passPause, 4*time.Since(began))); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		case <-alarm:
		case r := <-i.finished:
			i.noteResult(r)
		}
		for range len(i.finished) {
			i.noteResult(<-i.finished)
		}
	}
}

// pass commits the changes that need no CA, and starts the jobs that are due. It returns the time of the next pass,
// which is zero if only a change can make one necessary.
func (i *Issuer) pass(ctx context.Context, jobs *sync.WaitGroup) time.Time {
	v, now := i.cfg.Store.View(), time.Now().UTC()
	if v.Cluster() == nil {
		return time.Time{}
	}
	p := makePlan(now, v)
	for batch := range slices.Chunk(p.ops, batchSize) {
		if err := i.cfg.Propose(ctx, batch); err != nil {
			if api.KindOf(err) != api.OutOfSequence && ctx.Err() == nil {
				i.cfg.Logger.Warn("failed to store certificates", "error", err)
			}
			return now.Add(time.Second)
		}
	}
	i.forgetRetries(v)
	for _, c := range p.due {
		switch r := i.retries[c.Name]; {
		case i.running[c.Name] || len(i.running) == jobsMax: // the end of a job causes the next pass
		case now.Before(r.next) && (!c.RenewNow || c.Version.Index == r.version):
			p.wakeAt(r.next)
		default:
			quiet := r.since.IsZero() || now.Sub(r.since) < i.checkGrace
			j := &job{Issuer: i, settings: i.settings, cert: c, quiet: quiet}
			i.running[c.Name] = true
			jobs.Go(func() { i.finished <- result{c, j.runAndRecord(ctx)} })
		}
	}
	return p.wake
}

// forgetRetries drops the delays of removed names, and all delays after a change of the settings.
func (i *Issuer) forgetRetries(v *store.View) {
	old, now := i.settings, v.Cluster().HTTP
	fixed := old.ACME.URL != now.ACME.URL || old.HTTPPort != now.HTTPPort || old.Addrs != now.Addrs ||
		old.DNSServer != now.DNSServer || !slices.Equal(old.ACME.DirectoryCA, now.ACME.DirectoryCA)
	i.settings = now
	for name := range i.retries {
		if fixed || v.Certificate(name) == nil {
			delete(i.retries, name)
		}
	}
}

func (i *Issuer) noteResult(r result) {
	delete(i.running, r.cert.Name)
	if r.err == nil {
		delete(i.retries, r.cert.Name)
		return
	}
	backoff, next := caBackoff, i.retries[r.cert.Name]
	if errors.As(r.err, new(unreachableError)) {
		backoff = checkBackoff
	}
	if next.since.IsZero() {
		next.since = time.Now()
	}
	next.delay = max(backoff.Min, backoff.Next(next.delay))
	next.next, next.version = time.Now().Add(next.delay), r.cert.Version.Index
	i.retries[r.cert.Name] = next
}

// runAndRecord runs the job and stores its failure. It returns nil after a failure whose stored state already delays
// the next attempt.
func (j *job) runAndRecord(ctx context.Context) error {
	attempt, cancel := context.WithTimeout(ctx, jobTimeout)
	defer cancel()
	cause := j.run(attempt)
	if cause == nil || ctx.Err() != nil || j.quiet && errors.As(cause, new(unreachableError)) {
		return cause
	}
	now, text := time.Now().UTC(), validate.SanitizeMessage(explain(cause))
	rejected, limitedUntil := errors.As(cause, new(rejectedError)), j.retryAfter
	if text == j.cert.Error && !rejected && limitedUntil.IsZero() && !j.cert.RenewNow {
		return cause
	}
	j.cfg.Logger.Warn("failed to obtain a certificate", "name", j.cert.Name, "error", text)
	err := j.update(ctx, func(c *api.Certificate) {
		c.Error, c.RenewNow = text, false
		switch {
		case !limitedUntil.IsZero():
			c.RateLimitedUntil, c.LimitedBy = limitedUntil, j.settings.ACME.Directory
		case rejected:
			c.Order, c.Failures, c.LimitedBy = api.Order{}, withFailure(c.Failures, now), j.settings.ACME.Directory
		}
	})
	if err == nil && (rejected || !limitedUntil.IsZero()) {
		return nil
	}
	return errors.Join(cause, err)
}

// update changes the job's stored certificate.
func (j *job) update(ctx context.Context, change func(*api.Certificate)) error {
	for {
		stored := store.Get[*api.Certificate](j.cfg.Store.View(), j.cert.ID)
		if stored == nil {
			return errors.New("the host name was removed")
		}
		next := *stored
		change(&next)
		if err := j.cfg.Propose(ctx, []api.Op{api.Update(&next)}); api.KindOf(err) != api.OutOfSequence {
			return err
		}
		if err := wait.Sleep(ctx, passPause); err != nil {
			return err
		}
	}
}
