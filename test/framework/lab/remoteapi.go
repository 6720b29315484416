package lab

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// RemoteEnv returns the environment variables with which a client reaches a host's API over TCP, as an admin. It
// requires Config.RemoteAPI.
func (l *Lab) RemoteEnv(h Host) []string {
	return []string{
		fmt.Sprintf("DOCKER_HOST=tcp://%s:2376", h.Address), "DOCKER_TLS_VERIFY=1", "DOCKER_CERT_PATH=" + l.cfg.Dir,
	}
}

// configureRemoteAPI writes each host's daemon.json, and one certificate that serves as the CA, for the servers and
// for the client. The hosts also accept registries without TLS that a test starts on the machine itself.
func (l *Lab) configureRemoteAPI(context.Context) error {
	if !l.cfg.RemoteAPI {
		return nil
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "lab"}, NotBefore: time.Now(), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true,
	}
	files := map[string][]byte{}
	for _, h := range l.Hosts() {
		template.IPAddresses = append(template.IPAddresses, h.Address.AsSlice())
		files[h.settingsFile()] = fmt.Appendf(nil, `{"tlsverify": true, "hosts": ["tcp://0.0.0.0:2376"],
			"tlscacert": "%s/ca.pem", "tlscert": "%[1]s/cert.pem", "tlskey": "%[1]s/key.pem",
			"insecure-registries": ["%s/32"]}`, l.cfg.Dir, l.Outside())
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	files[filepath.Join(l.cfg.Dir, "ca.pem")], files[filepath.Join(l.cfg.Dir, "cert.pem")] = cert, cert
	files[filepath.Join(l.cfg.Dir, "key.pem")] = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})
	for path, content := range files {
		err = errors.Join(err, os.WriteFile(path, content, 0o600))
	}
	return err
}
