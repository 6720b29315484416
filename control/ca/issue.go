package ca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"time"

	"shoal/control/api"
)

// NewRequest makes a key and a certificate signing request for it. The request contains only the public key, because
// the authority decides on the node's identity.
func NewRequest() (csrPEM, keyPEM []byte, err error) {
	key, err := newKey()
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, nil, fmt.Errorf("create certificate request: %w", err)
	}
	if keyPEM, err = encodeKey(key); err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemCSR, Bytes: der}), keyPEM, nil
}

// Issue certifies the public key of a request for the identity that the caller decided on. The certificate is valid
// from one hour before now until lifetime after now. 0 means api.DefaultCertExpiry, the minimum is MinLifetime, and no
// certificate outlives the root. Subject and extensions of the request are ignored. If the request is malformed, not
// signed with its own key or not for a P-256 key, the error is api.Invalid.
func (r *Root) Issue(csrPEM []byte, id Identity, now time.Time, lifetime time.Duration) ([]byte, error) {
	key, err := requestedKey(csrPEM)
	if err != nil {
		return nil, api.Errorf(api.Invalid, "invalid certificate request for node %s: %w", id.NodeID, err)
	}
	ou, err := unit(id.Role)
	if err != nil {
		return nil, err
	}
	if id.NodeID == "" || id.ClusterID == "" {
		return nil, fmt.Errorf("issue certificate: node ID %q and cluster ID %q must not be empty",
			id.NodeID, id.ClusterID)
	}
	template := &x509.Certificate{
		SerialNumber: serial(),
		Subject: pkix.Name{
			CommonName:         id.NodeID,
			OrganizationalUnit: []string{ou},
			Organization:       []string{id.ClusterID},
		},
		NotBefore:             r.start(now),
		NotAfter:              r.end(now, lifetime),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           nodeUsages,
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, r.Cert, key, r.key)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of node %s: %w", id.NodeID, err)
	}
	return encodeCert(der), nil
}

// start returns when the validity of a certificate issued now begins. That is never before the root's, even if this
// manager's clock is behind that of the manager that made the root.
func (r *Root) start(now time.Time) time.Time {
	start := now.Add(-backdate)
	if start.Before(r.Cert.NotBefore) {
		return r.Cert.NotBefore
	}
	return start
}

// end returns when a certificate issued now expires.
func (r *Root) end(now time.Time, lifetime time.Duration) time.Time {
	if lifetime == 0 {
		lifetime = api.DefaultCertExpiry
	}
	end := now.Add(max(lifetime, MinLifetime))
	if end.After(r.Cert.NotAfter) {
		return r.Cert.NotAfter
	}
	return end
}

// NodeIDOf derives the id of a new node from the public key of its request: 128
// bits of the key's SHA-256, written as api.NewID writes ids.
func NodeIDOf(csrPEM []byte) (string, error) {
	key, err := requestedKey(csrPEM)
	if err != nil {
		return "", api.Errorf(api.Invalid, "invalid certificate request: %w", err)
	}
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return "", api.Errorf(api.Invalid, "invalid certificate request: %w", err)
	}
	sum := sha256.Sum256(der)
	return digits(sum[:16], secretLength), nil
}

func requestedKey(csrPEM []byte) (*ecdsa.PublicKey, error) {
	block, _ := pem.Decode(csrPEM)
	if block == nil || block.Type != pemCSR {
		return nil, fmt.Errorf("no %s in the PEM data", pemCSR)
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, err
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, err
	}
	key, ok := csr.PublicKey.(*ecdsa.PublicKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, fmt.Errorf("public key is not ECDSA P-256")
	}
	return key, nil
}

// LatestRenewal returns the time by which a certificate must be renewed, by the clock of the manager that issued it.
func LatestRenewal(cert *x509.Certificate) time.Time {
	return RenewAt(cert, cert.NotBefore.Add(backdate), 1)
}

// RenewAt returns when a node should renew a certificate that it received at the given time: after 50 to 80 percent
// of the lifetime, depending on fraction, which the caller draws at random from 0 to 1. Only the length of the
// lifetime is taken from the certificate, because its times are by the manager's clock, while received and the result
// are by the node's. The back-dated hour does not count as lifetime.
func RenewAt(cert *x509.Certificate, received time.Time, fraction float64) time.Time {
	lifetime := cert.NotAfter.Sub(cert.NotBefore.Add(backdate))
	fraction = min(max(fraction, 0), 1)
	return received.Add(time.Duration(float64(lifetime) * (0.5 + 0.3*fraction)))
}
