package cluster

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"shoal/control/ca"
	"shoal/internal/wait"
)

// renewRetry is the time after which a failed renewal is repeated. Certificates are still valid for weeks then.
const renewRetry = time.Minute

// renewal decides when the node's certificate is replaced. It follows the wall clock, because certificates expire by
// that clock even while the machine is suspended.
type renewal struct {
	leaf     *x509.Certificate
	received time.Time
	// fraction is random, so that the nodes of a cluster do not all send their requests together.
	fraction float64
}

// due reports whether the current certificate must be renewed.
func (r *renewal) due(now time.Time, current *x509.Certificate) bool {
	if now = now.Round(0); !current.Equal(r.leaf) {
		*r = renewal{current, now, rand.Float64()}
	}
	// The second limit applies if a clock was wrong when the certificate arrived, or has jumped since.
	return !now.Before(ca.RenewAt(current, r.received, r.fraction)) || !now.Before(ca.LatestRenewal(current))
}

// renew replaces the node's certificate long before it expires, until ctx ends.
func (m *member) renew(ctx context.Context) error {
	log, reported := m.node.cfg.Logger, false
	r := renewal{m.source.Current().Leaf, ca.SavedAt(m.node.path("certificates"), time.Now().Round(0)), rand.Float64()}
	for {
		pause, leaf := wait.ClockCheck, m.source.Current().Leaf
		invalid := checkValidity(time.Now(), leaf)
		if m.manager() == nil && time.Now().Before(leaf.NotBefore) {
			if err := m.replaceFutureCertificate(ctx); err != nil && ctx.Err() == nil {
				log.Error("failed to renew the node certificate", "error", errors.Join(invalid, err),
					"retry_in", renewRetry)
				pause = renewRetry
			}
		} else if invalid != nil { // the managers would reject a request
			err := m.issueOwnCertificate()
			if err == nil {
				log.Warn("replaced the node certificate, which was not valid at the current time",
					"not_before", leaf.NotBefore, "not_after", leaf.NotAfter)
				reported = false
			} else if !reported && !errors.Is(err, errStateNotLoaded) {
				log.Error("failed to renew the node certificate", "error", errors.Join(invalid, err))
				reported = true
			}
			pause = time.Second
		} else if r.due(time.Now(), leaf) {
			if _, err := m.renewOnce(ctx); err != nil && ctx.Err() == nil {
				log.Error("failed to renew the node certificate", "error", err, "retry_in", renewRetry)
				pause = renewRetry
			}
		}
		if err := wait.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// replaceFutureCertificate renews a certificate that was issued while the leader's clock was ahead. It keeps the
// certificate if the next one is not valid either, because then this node's clock is behind.
func (m *member) replaceFutureCertificate(ctx context.Context) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	creds, err := m.certificateFor(ctx, m.joinState().Role)
	if err != nil {
		return err
	}
	if time.Now().Before(creds.Leaf.NotBefore) {
		return errors.New("the leader's clock is ahead of this node's clock")
	}
	return m.use(creds)
}

const lastManagerWarning = "If the last manager leaves, the cluster's services, secrets and configs are deleted"

// checkValidity returns an error that names the fix if the node's certificate is not valid at the time.
func checkValidity(now time.Time, leaf *x509.Certificate) error {
	date := func(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }
	switch {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("this node's certificate expired on %s, and its clock shows %s: correct the clock, or run "+
			"`docker swarm leave --force` and join the cluster again. %s",
			date(leaf.NotAfter), date(now), lastManagerWarning)
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("this node's certificate is valid from %s, but its clock shows %s: correct the clock. "+
			"If it is correct, the certificate was issued with a wrong clock: wait until it is valid, or run "+
			"`docker swarm leave --force` and join or create the cluster again. %s",
			date(leaf.NotBefore), date(now), lastManagerWarning)
	}
	return nil
}

// errStateNotLoaded lasts for a few seconds after the start of a manager. It is no reason to leave the cluster.
var errStateNotLoaded = errors.New("this manager has not loaded the cluster state yet")

// issueOwnCertificate lets a manager sign its certificate with the CA key in its copy of the cluster state. Without
// that, a cluster that was switched off for months could never elect a leader again. It grants nothing new, because a
// manager can sign any certificate.
func (m *member) issueOwnCertificate() error {
	m.changing.Lock()
	defer m.changing.Unlock()
	mgr := m.manager()
	if mgr == nil {
		return errors.New("only a manager can issue its own certificate")
	}
	known, stale := mgr.DisplayStore()
	cluster := known.View().Cluster()
	if cluster == nil && !stale {
		return errStateNotLoaded
	}
	if cluster == nil || len(cluster.CAKey) == 0 {
		return errors.New("this manager does not have the key of the CA")
	}
	root, err := ca.ParseRoot(cluster.CACert, cluster.CAKey)
	if err != nil {
		return err
	}
	csr, key, err := ca.NewRequest()
	if err != nil {
		return err
	}
	old, now := m.source.Current(), time.Now()
	cert, err := root.Issue(csr, old.Identity, now, cluster.Spec.CAConfig.NodeCertExpiry)
	if err != nil {
		return err
	}
	creds, err := ca.NewCredentials(key, cert, old.RootsPEM())
	if err != nil {
		return err
	}
	if checkValidity(now, creds.Leaf) != nil {
		return errors.New("the certificate of the CA is not valid at the current time")
	}
	return m.use(creds)
}
