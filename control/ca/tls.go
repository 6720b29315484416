package ca

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// ExpectedPeer is a condition for the peer of a connection. Its zero value accepts any node of the cluster.
type ExpectedPeer struct {
	// Role is the role the peer must have, "" for any.
	Role swarm.NodeRole
	// NodeID is the node the peer must be, "" for any.
	NodeID string
}

func (w ExpectedPeer) check(id Identity) error {
	if w.Role != "" && id.Role != w.Role {
		return fmt.Errorf("peer %s is a %s, expected a %s", id.NodeID, id.Role, w.Role)
	}
	if w.NodeID != "" && id.NodeID != w.NodeID {
		return fmt.Errorf("peer is node %s, expected node %s", id.NodeID, w.NodeID)
	}
	return nil
}

// ServerConfig returns the configuration of the control listener, for TLS 1.3. It verifies a client certificate if
// there is one, but requires none, because a joining node has none yet. The routes decide who may call them; see
// PeerOf.
func ServerConfig(src *Source, protocols ...string) *tls.Config {
	return serverConfig(src, tls.VerifyClientCertIfGiven, protocols)
}

// MutualServerConfig returns the configuration for listeners that only nodes of the cluster, of either role, may
// reach: the client must show a certificate of the same cluster.
func MutualServerConfig(src *Source, protocols ...string) *tls.Config {
	return serverConfig(src, tls.RequireAndVerifyClientCert, protocols)
}

// serverConfig takes the current credentials for each handshake, so that certificate and roots can be swapped.
// Sessions are not resumed, because a resumed one would outlive the certificate it was made with.
func serverConfig(src *Source, auth tls.ClientAuthType, protocols []string) *tls.Config {
	forClient := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		c := src.Current()
		return &tls.Config{
			MinVersion:             tls.VersionTLS13,
			NextProtos:             protocols,
			Certificates:           []tls.Certificate{*c.certificate()},
			ClientAuth:             auth,
			ClientCAs:              c.pool,
			SessionTicketsDisabled: true,
			Time:                   func() time.Time { return verificationTime(time.Now(), hello.ServerName) },
			VerifyConnection: func(state tls.ConnectionState) error {
				if len(state.VerifiedChains) == 0 {
					return nil // no certificate shown, and none required
				}
				chain := state.VerifiedChains[0]
				src.bind(hello.Conn, chain[len(chain)-1])
				return c.checkClient(chain[0])
			},
		}, nil
	}
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		NextProtos:             protocols,
		SessionTicketsDisabled: true,
		GetConfigForClient:     forClient,
		// Never used, because GetConfigForClient comes first. But listeners refuse a configuration without any
		// certificate.
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return src.Current().certificate(), nil
		},
	}
}

// checkClient checks the subject of a client whose chain crypto/tls has verified.
func (c *Credentials) checkClient(leaf *x509.Certificate) error {
	id, err := IdentityOf(leaf)
	if err != nil {
		return err
	}
	return c.sameCluster(id)
}

func (c *Credentials) sameCluster(id Identity) error {
	if id.ClusterID != c.Identity.ClusterID {
		return fmt.Errorf("node %s belongs to cluster %s, expected cluster %s",
			id.NodeID, id.ClusterID, c.Identity.ClusterID)
	}
	return nil
}

// ClientConfig returns the configuration for connections to a node of the cluster. The client shows its own
// certificate, and accepts only a peer that meets want and has a certificate of the same cluster, issued by a trusted
// root. Host names and addresses are not checked.
func ClientConfig(src *Source, want ExpectedPeer, protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: protocols,
		// Node certificates name nodes, not hosts. VerifyConnection runs on every handshake and checks the chain
		// instead of the host's name.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			_, err := src.Current().verifyServer(state, want)
			return err
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return src.Current().certificate(), nil
		},
	}
}

// MutualClientConfig returns the client's side of MutualServerConfig. It accepts any node of the cluster.
func MutualClientConfig(src *Source, protocols ...string) *tls.Config {
	return ClientConfig(src, ExpectedPeer{}, protocols...)
}

// Connect does the TLS handshake over raw with ClientConfig. The connection is closed when this node no longer trusts
// the root of its peer. After an error raw is closed.
func Connect(
	ctx context.Context,
	raw net.Conn,
	src *Source,
	want ExpectedPeer,
	protocols ...string,
) (*tls.Conn, error) {
	config := ClientConfig(src, want, protocols...)
	config.ServerName = announceStart(time.Now(), src.Current().Leaf)
	bound := &boundConn{Conn: raw}
	var root *x509.Certificate
	config.VerifyConnection = func(state tls.ConnectionState) (err error) {
		root, err = src.Current().verifyServer(state, want)
		return err
	}
	conn := tls.Client(bound, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, bound.Close())
	}
	src.bind(bound, root) // not during the handshake, when the end of ctx closes the connection concurrently
	return conn, nil
}

// verifyServer checks the peer's certificate and returns the root that issued it.
func (c *Credentials) verifyServer(state tls.ConnectionState, want ExpectedPeer) (root *x509.Certificate, err error) {
	id, root, err := verifyChain(state.PeerCertificates, c.pool)
	if err != nil {
		return nil, err
	}
	if err := c.sameCluster(id); err != nil {
		return nil, err
	}
	return root, want.check(id)
}

// verifyChain checks the certificates that a server showed against the trusted roots. It returns the server's
// identity and the root that issued its certificate.
func verifyChain(shown []*x509.Certificate, roots *x509.CertPool) (id Identity, root *x509.Certificate, err error) {
	if len(shown) == 0 {
		return id, nil, errors.New("peer presented no certificate")
	}
	between := x509.NewCertPool()
	for _, cert := range shown[1:] {
		between.AddCert(cert)
	}
	usages := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	chains, err := shown[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, KeyUsages: usages})
	if err != nil {
		return id, nil, fmt.Errorf("verify the certificate of peer %q: %w", shown[0].Subject.CommonName, err)
	}
	id, err = IdentityOf(shown[0])
	return id, chains[0][len(chains[0])-1], err
}

// ErrWrongRoot is the error for a manager whose root certificate is not the one that the join token pins.
var ErrWrongRoot = errors.New("the remote manager's root certificate does not match the join token")

// JoinConfig returns the configuration for a node that has only a token: the peer must be a manager whose certificate
// chain ends at the root that the token pins.
func JoinConfig(token Token, protocols ...string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: protocols,
		// verifyPinned checks the chain against the digest in the token.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			return verifyPinned(state.PeerCertificates, token)
		},
	}
}

func verifyPinned(shown []*x509.Certificate, token Token) error {
	roots := x509.NewCertPool()
	pinned := false
	for _, cert := range shown {
		if cert.IsCA && token.Pins(cert) {
			roots.AddCert(cert)
			pinned = true
		}
	}
	if !pinned {
		return ErrWrongRoot
	}
	id, _, err := verifyChain(shown, roots)
	if err != nil {
		return err
	}
	return ExpectedPeer{Role: swarm.NodeRoleManager}.check(id)
}
