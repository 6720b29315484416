package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/input"
)

const (
	// rootCommonName and rootLifetime are those of Swarm's own root.
	rootCommonName = "swarm-ca"
	rootLifetime   = 20 * 365 * 24 * time.Hour

	// MinLifetime is the shortest lifetime that a node certificate gets.
	MinLifetime = time.Hour
	// backdate is how far before its issue a certificate's validity starts, so
	// that a node whose clock is behind accepts it.
	backdate = time.Hour

	pemCert = "CERTIFICATE"
	pemKey  = "PRIVATE KEY"
	pemCSR  = "CERTIFICATE REQUEST"
)

// Root is the cluster's certificate authority: certificate and key.
type Root struct {
	// Cert is what nodes trust.
	Cert *x509.Certificate
	key  crypto.Signer
}

// NewRoot makes a root: ECDSA P-256, valid for twenty years from one hour before now.
func NewRoot(now time.Time) (*Root, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		SerialNumber:          serial(),
		Subject:               pkix.Name{CommonName: rootCommonName},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(rootLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            1, // leaves room for one cross-signed authority
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("sign root certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("parse new root certificate: %w", err)
	}
	return &Root{Cert: cert, key: key}, nil
}

// ParseRoot reads an authority that this package or a user made: one certificate, PEM, and its key, either ECDSA or
// RSA with at least 2048 bits, in PKCS#8 or the older forms that openssl writes. If it cannot serve as an authority,
// the error is api.Invalid.
func ParseRoot(certPEM, keyPEM []byte) (*Root, error) {
	cert, err := ParseAuthority(certPEM)
	if err != nil {
		return nil, err
	}
	key, err := parseSigner(input.PEM(keyPEM))
	if err != nil {
		return nil, api.Errorf(api.Invalid, "invalid CA key: %w", err)
	}
	if public, ok := key.Public().(interface{ Equal(crypto.PublicKey) bool }); !ok || !public.Equal(cert.PublicKey) {
		return nil, api.Errorf(api.Invalid, "the CA key does not match the CA certificate")
	}
	return &Root{Cert: cert, key: key}, nil
}

// ParseAuthority reads the certificate of an authority, PEM. For anything else the error is api.Invalid.
func ParseAuthority(certPEM []byte) (*x509.Certificate, error) {
	cert, err := parseOne(input.PEM(certPEM))
	switch {
	case err != nil:
		return nil, api.Errorf(api.Invalid, "invalid CA certificate: %w", err)
	case !cert.IsCA || !cert.BasicConstraintsValid || cert.KeyUsage != 0 && cert.KeyUsage&x509.KeyUsageCertSign == 0:
		return nil, api.Errorf(api.Invalid, "the certificate %q cannot sign certificates: it needs CA:TRUE, and "+
			"keyCertSign if it has a key usage extension", cert.Subject)
	}
	for _, usage := range nodeUsages {
		if len(cert.ExtKeyUsage) > 0 && !slices.Contains(cert.ExtKeyUsage, usage) &&
			!slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageAny) {
			return nil, api.Errorf(api.Invalid, "the extended key usage of the certificate %q is too restrictive: "+
				"nodes require clientAuth and serverAuth", cert.Subject)
		}
	}
	return cert, nil
}

// RootOfUser reads the authority that a user brings for the swarm: its certificate and its key, PEM. Without a key, an
// external authority issues the certificates. If the authority cannot serve now, the error is api.Invalid.
func RootOfUser(certPEM, keyPEM string, now time.Time) (root *Root, err error) {
	switch {
	case certPEM == "":
		return nil, api.Errorf(api.Invalid, "a CA key requires its certificate: also specify --ca-cert")
	case keyPEM != "":
		root, err = ParseRoot([]byte(certPEM), []byte(keyPEM))
	default:
		root = &Root{}
		root.Cert, err = ParseAuthority([]byte(certPEM))
	}
	if err != nil {
		return nil, err
	}
	if from, to := root.Cert.NotBefore, root.Cert.NotAfter; now.Before(from) || !now.Add(MinLifetime).Before(to) {
		text := func(t time.Time) string { return t.UTC().Format(time.RFC3339) }
		return nil, api.Errorf(api.Invalid, "the CA certificate is only valid from %s to %s, and the current "+
			"time is %s", text(from), text(to), text(now))
	}
	return root, nil
}

const minRSABits = 2048

// parseSigner reads a private key that may sign certificates.
func parseSigner(text []byte) (crypto.Signer, error) {
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, errors.New("no private key in the PEM data")
	}
	var parsed any
	var err error
	switch block.Type {
	case pemKey:
		parsed, err = x509.ParsePKCS8PrivateKey(block.Bytes)
	case "EC PRIVATE KEY":
		parsed, err = x509.ParseECPrivateKey(block.Bytes)
	case "RSA PRIVATE KEY":
		parsed, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	default:
		return nil, fmt.Errorf("PEM block %q is not an unencrypted private key", block.Type)
	}
	if err != nil {
		return nil, err
	}
	switch key := parsed.(type) {
	case *ecdsa.PrivateKey:
		return key, nil
	case *rsa.PrivateKey:
		if key.N.BitLen() >= minRSABits {
			return key, nil
		}
		return nil, fmt.Errorf("the RSA key has %d bits, but the minimum is %d", key.N.BitLen(), minRSABits)
	}
	return nil, errors.New("unsupported key type: use ECDSA or RSA")
}

// CertPEM returns the certificate, which is public.
func (r *Root) CertPEM() []byte { return encodeCert(r.Cert.Raw) }

// HasKey reports whether the root can issue certificates. Without its key, an authority outside the cluster issues
// them.
func (r *Root) HasKey() bool { return r.key != nil }

// KeyPEM returns the key in PKCS#8: a secret of the managers.
func (r *Root) KeyPEM() ([]byte, error) { return encodeKey(r.key) }

// TLSInfo returns the TLSInfo of nodes that trust this root alone.
func (r *Root) TLSInfo() swarm.TLSInfo { return tlsInfo(r.Cert) }

// String names the root without its key.
func (r *Root) String() string { return "root " + r.Cert.Subject.CommonName + " [key redacted]" }

// GoString is String, so that %#v does not print the key.
func (r *Root) GoString() string { return r.String() }

// LogValue is String.
func (r *Root) LogValue() slog.Value { return slog.StringValue(r.String()) }

func newKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate P-256 key: %w", err)
	}
	return key, nil
}

// serial returns 127 random bits: RFC 5280 section 4.1.2.2 wants a positive
// number of at most 20 octets.
func serial() *big.Int {
	var raw [16]byte
	rand.Read(raw[:]) // never fails: it ends the process instead
	raw[0] &= 0x7f
	raw[15] |= 1
	return new(big.Int).SetBytes(raw[:])
}

func encodeCert(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: pemCert, Bytes: der})
}

func encodeKey(key crypto.Signer) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("encode key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemKey, Bytes: der}), nil
}

// parseCerts reads one or more certificates and refuses anything else in the text.
func parseCerts(text []byte) ([]*x509.Certificate, error) {
	var certs []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != pemCert {
			return nil, fmt.Errorf("unexpected PEM block %q", block.Type)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, errors.New("no certificate in the PEM data")
	}
	return certs, nil
}

func parseKey(text []byte) (*ecdsa.PrivateKey, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != pemKey {
		return nil, errors.New("no private key in the PEM data")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, err
	}
	key, ok := parsed.(*ecdsa.PrivateKey)
	if !ok || key.Curve != elliptic.P256() {
		return nil, errors.New("private key is not ECDSA P-256")
	}
	return key, nil
}
