package cluster

import (
	"bytes"
	"context"
	"math/rand/v2"
	"time"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/internal/wait"
)

const (
	// caRetry is the time between two tries to follow a change of the certificate authority.
	caRetry = time.Second
	// caSpread, multiplied by the number of nodes, is the period over which workers spread their certificate requests
	// to a new authority.
	caSpread = 5 * time.Millisecond
)

// TryExternalCA implements dockerapi.Lifecycle.
func (n *Node) TryExternalCA(ctx context.Context, url string, rootPEM []byte) error {
	root, err := ca.ParseAuthority(rootPEM)
	if err != nil {
		return err
	}
	m := n.current()
	if m == nil {
		return api.Errorf(api.Unavailable, "this node has just left its swarm")
	}
	return (&ca.External{URL: url, Cert: root, Source: m.source}).Try(ctx)
}

// keepCA follows changes of the cluster's certificate authority until ctx ends.
func (m *member) keepCA(ctx context.Context) error {
	return m.authority.follow(ctx, caRetry, func(c *api.Cluster) error {
		err := m.followCA(ctx, c)
		if err != nil && ctx.Err() == nil {
			m.node.cfg.Logger.Warn("failed to apply the CA rotation, retrying",
				"error", err)
		}
		return err
	})
}

// followCA makes this node trust the authorities that the cluster trusts. If another authority than its own now
// issues certificates, the node requests a new one.
func (m *member) followCA(ctx context.Context, c *api.Cluster) error {
	if len(c.CACert) == 0 {
		return nil
	}
	if err := m.trust(c.TrustedCAs()); err != nil {
		return err
	}
	if c.CARotation.Phase == api.CATrust {
		return nil // in this phase the current authority may issue no certificates
	}
	issuer, err := ca.ParseAuthority(c.CACert)
	if err != nil || issuer.Equal(m.source.Current().Root) {
		return err
	}
	if m.manager() == nil {
		if err := wait.Sleep(ctx, rand.N(caSpread*time.Duration(1+m.clusterSize()))); err != nil {
			return err
		}
	}
	_, err = m.renewOnce(ctx)
	return err
}

// clusterSize returns the number of nodes that the managers list.
func (m *member) clusterSize() int {
	if a := m.agent(); a != nil {
		return len(a.Assigned().Nodes)
	}
	return 0
}

// trust replaces the root certificates (PEM) that this node trusts.
func (m *member) trust(roots []byte) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	now := m.source.Current()
	if bytes.Equal(now.RootsPEM(), roots) {
		return nil
	}
	next, err := now.WithRoots(roots)
	if err != nil {
		return err
	}
	return m.use(next)
}

// use saves the credentials, switches new connections to them, and triggers a report to the managers. The caller
// holds m.changing.
func (m *member) use(creds *ca.Credentials) error {
	if err := m.node.saveIdentity(creds); err != nil {
		return err
	}
	m.source.Swap(creds)
	m.reportSoon()
	return nil
}

func (m *member) renewOnce(ctx context.Context) (*ca.Credentials, error) {
	m.changing.Lock()
	defer m.changing.Unlock()
	creds, err := m.certificateFor(ctx, m.joinState().Role)
	if err == nil {
		err = m.use(creds)
	}
	return creds, err
}
