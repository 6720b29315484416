package ca

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/moby/moby/api/types/swarm"
)

// Credentials are a node's key, its certificate and the root certificates that it trusts. They are immutable.
type Credentials struct {
	// Identity is the one in the certificate.
	Identity Identity
	// Leaf is the node's certificate, Root the one that issued it.
	Leaf, Root *x509.Certificate
	// Roots are all root certificates that the node trusts, Root among them. There is more than one only while the
	// cluster changes its certificate authority.
	Roots []*x509.Certificate
	key   *ecdsa.PrivateKey
	pool  *x509.CertPool
}

// NewCredentials parses key, certificate and trusted roots, all PEM, and checks that they belong together. It accepts
// an expired certificate; only connections made with that are refused.
func NewCredentials(keyPEM, certPEM, rootsPEM []byte) (*Credentials, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, fmt.Errorf("parse the node key: %w", err)
	}
	leaf, err := parseOne(certPEM)
	if err != nil {
		return nil, fmt.Errorf("parse the node certificate: %w", err)
	}
	roots, err := parseCerts(rootsPEM)
	if err != nil {
		return nil, fmt.Errorf("parse the root certificates: %w", err)
	}
	return assemble(key, leaf, roots)
}

func assemble(key *ecdsa.PrivateKey, leaf *x509.Certificate, roots []*x509.Certificate) (*Credentials, error) {
	if !key.PublicKey.Equal(leaf.PublicKey) {
		return nil, errors.New("the node key does not match the node certificate")
	}
	id, err := IdentityOf(leaf)
	if err != nil {
		return nil, err
	}
	c := &Credentials{Identity: id, Leaf: leaf, Roots: roots, key: key, pool: x509.NewCertPool()}
	for _, root := range roots {
		c.pool.AddCert(root)
		if c.Root == nil && checkIssuer(root, leaf) == nil {
			c.Root = root
		}
	}
	if c.Root == nil {
		return nil, fmt.Errorf("verify the certificate of node %s against the cluster's root CA: %w",
			id.NodeID, checkIssuer(roots[0], leaf))
	}
	return c, nil
}

// checkIssuer returns nil if root signed the certificate for clients and for servers, whether or not either
// certificate is valid now.
func checkIssuer(root, leaf *x509.Certificate) error {
	pool := x509.NewCertPool()
	pool.AddCert(root)
	at := leaf.NotBefore
	if at.Before(root.NotBefore) { // an authority may back-date a certificate to a time before its own start
		at = root.NotBefore
	}
	for _, usage := range nodeUsages {
		options := x509.VerifyOptions{Roots: pool, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{usage}}
		if _, err := leaf.Verify(options); err != nil {
			return err
		}
	}
	return nil
}

// nodeUsages are the key usages that a node's certificate, and all above it, must allow: each node is both client and
// server.
var nodeUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}

// WithRoots returns the same key and certificate with other trusted roots, PEM. It fails if none of them issued the
// certificate.
func (c *Credentials) WithRoots(rootsPEM []byte) (*Credentials, error) {
	roots, err := parseCerts(rootsPEM)
	if err != nil {
		return nil, fmt.Errorf("parse the root certificates: %w", err)
	}
	return assemble(c.key, c.Leaf, roots)
}

func parseOne(text []byte) (*x509.Certificate, error) {
	certs, err := parseCerts(text)
	if err != nil {
		return nil, err
	}
	if len(certs) != 1 {
		return nil, fmt.Errorf("expected one certificate, got %d", len(certs))
	}
	return certs[0], nil
}

// String names the identity without the key.
func (c *Credentials) String() string {
	return fmt.Sprintf("%s %s [key redacted]", c.Identity.Role, c.Identity.NodeID)
}

// GoString is String.
func (c *Credentials) GoString() string { return c.String() }

// LogValue is String.
func (c *Credentials) LogValue() slog.Value { return slog.StringValue(c.String()) }

// RootsPEM returns the trusted root certificates, in the order they were given in.
func (c *Credentials) RootsPEM() (text []byte) {
	for _, root := range c.Roots {
		text = append(text, encodeCert(root.Raw)...)
	}
	return text
}

// TLSInfo returns the part of a node's description that is about its certificate.
func (c *Credentials) TLSInfo() swarm.TLSInfo {
	info := tlsInfo(c.Root)
	info.TrustRoot = string(c.RootsPEM())
	return info
}

// tlsInfo returns the TLSInfo of nodes that trust only the root that issued their certificates.
func tlsInfo(root *x509.Certificate) swarm.TLSInfo {
	return swarm.TLSInfo{
		TrustRoot:           string(encodeCert(root.Raw)),
		CertIssuerSubject:   slices.Clone(root.RawSubject),
		CertIssuerPublicKey: slices.Clone(root.RawSubjectPublicKeyInfo),
	}
}

// certificate returns what the node sends in a TLS handshake. The root is included, so that a joining node can
// compare it with the digest in its token.
func (c *Credentials) certificate() *tls.Certificate {
	return &tls.Certificate{Certificate: [][]byte{c.Leaf.Raw, c.Root.Raw}, PrivateKey: c.key, Leaf: c.Leaf}
}

// encode writes key, certificate and roots as one PEM text.
func (c *Credentials) encode() ([]byte, error) {
	text, err := encodeKey(c.key)
	if err != nil {
		return nil, err
	}
	return slices.Concat(text, encodeCert(c.Leaf.Raw), c.RootsPEM()), nil
}

// decode reads what encode wrote.
func decode(text []byte) (*Credentials, error) {
	key, err := parseKey(text)
	if err != nil {
		return nil, err
	}
	_, rest := pem.Decode(text)
	certs, err := parseCerts(rest)
	if err != nil {
		return nil, err
	}
	if len(certs) < 2 {
		return nil,
			errors.New("expected the node certificate and at least one root certificate, got only one certificate")
	}
	return assemble(key, certs[0], certs[1:])
}
