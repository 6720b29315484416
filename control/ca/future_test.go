package ca

import (
	"crypto/tls"
	"testing"
	"time"
)

func TestClientWithFutureCertificateCanConnect(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	root := must(NewRoot(now.Add(-200 * day)))
	server := ServerConfig(NewSource(credentials(root, manager("m"), now, 0)))
	client := func(creds *Credentials, start time.Time) *tls.Config {
		config := ClientConfig(NewSource(creds), ExpectedPeer{})
		leaf := *creds.Leaf
		leaf.NotBefore = start
		config.ServerName = announceStart(now.Add(-300*day), &leaf)
		return config
	}
	future := credentials(root, worker("w"), now.Add(75*day), 0)
	expired := credentials(root, worker("w"), now.Add(-100*day), 0)
	if id, _, err := shake(t, server, client(future, future.Leaf.NotBefore)); err != nil || id.NodeID != "w" {
		t.Errorf("a certificate from the future: %v, %v", id, err)
	}
	foreign := credentials(must(NewRoot(now)), worker("w"), now.Add(75*day), 0)
	foreign = must(foreign.WithRoots(append(foreign.RootsPEM(), root.CertPEM()...)))
	for name, config := range map[string]*tls.Config{
		"an expired certificate at its own start": client(expired, expired.Leaf.NotBefore),
		"an expired certificate at a later time":  client(expired, now.Add(day)),
		"another CA":                              client(foreign, foreign.Leaf.NotBefore),
	} {
		if _, known, err := shake(t, server, config); err == nil && known {
			t.Errorf("%s is accepted", name)
		}
	}
}
