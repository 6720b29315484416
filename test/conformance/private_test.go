//go:build lab

package conformance

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"shoal/test/framework/lab"
)

// The only user of the private registry.
const (
	registryUser     = "anna"
	registryPassword = "sesame-77"
)

// privateRegistry starts a registry with TLS and a login at h1's own address, so that all hosts reach it, and returns
// the address. Its certificate is where people put it on Docker's hosts.
func privateRegistry(t *testing.T, l *lab.Lab) string {
	t.Helper()
	dir, ip := t.TempDir(), l.Hosts()[0].Address.String()
	address := net.JoinHostPort(ip, "5443")
	certificate, key := certificateFor(t, ip)
	hash, err := bcrypt.GenerateFromPassword([]byte(registryPassword), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	trusted := filepath.Join("/etc/docker/certs.d", address)
	t.Cleanup(func() {
		if err := os.RemoveAll(trusted); err != nil {
			t.Error(err)
		}
		for _, parent := range []string{"/etc/docker/certs.d", "/etc/docker"} {
			_ = os.Remove(parent) // stays if there is something else in it
		}
	})
	err = errors.Join(
		os.MkdirAll(trusted, 0o755),
		os.WriteFile(filepath.Join(trusted, "ca.crt"), certificate, 0o644),
		os.WriteFile(filepath.Join(dir, "cert.pem"), certificate, 0o644),
		os.WriteFile(filepath.Join(dir, "key.pem"), key, 0o600),
		os.WriteFile(filepath.Join(dir, "users"), fmt.Appendf(nil, "%s:%s\n", registryUser, hash), 0o644),
	)
	if err != nil {
		t.Fatal(err)
	}
	r := registry{url: "https://" + address, user: registryUser, password: registryPassword}
	r.start(t, l, address, fmt.Sprintf(", tls: {certificate: %s/cert.pem, key: %s/key.pem}", dir, dir),
		fmt.Sprintf("auth: {htpasswd: {realm: test, path: %s/users}}\n", dir))
	return address
}

// certificateFor returns a certificate that signs itself, and its key, as PEM.
func certificateFor(t *testing.T, ip string) (certificate, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "registry"}, IPAddresses: []net.IP{net.ParseIP(ip)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour), IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	raw, err := x509.CreateCertificate(rand.Reader, &template, &template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	rawKey, err := x509.MarshalECPrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw}),
		pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: rawKey})
}
