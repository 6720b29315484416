//go:build lab

package conformance

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestUsers runs the scripts of testdata/users on two managers that answer other machines.
func TestUsers(t *testing.T) {
	t.Parallel()
	cli := clients(t)[0]
	cfg := lab.Config{Dir: "/run/usr-conf", Prefix: "usr", Subnet: "10.92.0.0/24", Hosts: 2}
	dir := t.TempDir()
	cfg.DaemonFlags = []string{"--config-file", filepath.Join(dir, "daemon.json")}
	writeRemoteSettings(t, dir, cfg)
	l := labtest.Up(t, cfg, "whoami.tar")
	p := params(l, cli, map[string]string{"AUTHORITY": dir})
	p.Cmds["as"], p.Cmds["token"] = as, token
	p.Dir = filepath.Join("testdata", "users")
	runInOrder(t, l, p, func() {})
	t.Run("forward", func(t *testing.T) { testForward(t, l) })
}

// writeRemoteSettings writes daemon.json, and one certificate that is the authority, that of all hosts, and that of a
// client without a user.
func writeRemoteSettings(t *testing.T, dir string, cfg lab.Config) {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := lab.New(cfg)
	check(err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "pipeline"}, NotAfter: time.Now().Add(time.Hour), NotBefore: time.Now(),
		IsCA: true, BasicConstraintsValid: true,
	}
	for _, h := range l.Hosts() {
		template.IPAddresses = append(template.IPAddresses, h.Address.AsSlice())
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	check(err)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	for name, content := range map[string][]byte{
		"ca.pem": cert, "cert.pem": cert, "key.pem": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}),
		"daemon.json": fmt.Appendf(nil, `{"tlsverify": true, "hosts": ["tcp://0.0.0.0:2376"], "tlscacert": "%s/ca.pem",
			"tlscert": "%[1]s/cert.pem", "tlskey": "%[1]s/key.pem"}`, dir),
	} {
		check(os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
}

// as DIRECTORY ADDRESS makes docker and netctl ask the manager at the address, with the files in the directory.
func as(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: as DIRECTORY ADDRESS")
	}
	ts.Setenv("DOCKER_HOST", "tcp://"+args[1]+":2376")
	ts.Setenv("DOCKER_TLS_VERIFY", "1")
	ts.Setenv("DOCKER_CERT_PATH", ts.MkAbs(args[0]))
}

// token DIRECTORY makes a directory for docker --config, which sends the token that the last command has printed.
func token(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: token DIRECTORY")
	}
	config := fmt.Appendf(nil, `{"HttpHeaders": {"Shoal-Token": %q}}`, strings.TrimSpace(ts.ReadFile("stdout")))
	ts.Check(os.Mkdir(ts.MkAbs(args[0]), 0o700))
	ts.Check(os.WriteFile(filepath.Join(ts.MkAbs(args[0]), "config.json"), config, 0o600))
}
