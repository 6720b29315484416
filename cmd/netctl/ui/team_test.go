package ui

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"shoal/control/api"
)

func save(t *testing.T, dir, name, content string) string {
	name = filepath.Join(dir, name)
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// identity returns a file with a self-signed certificate and its key.
func identity(t *testing.T) (string, tls.Certificate) {
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	template := &x509.Certificate{DNSNames: []string{"shoal.example"}, NotAfter: time.Now().Add(time.Hour)}
	der, _ := x509.CreateCertificate(rand.Reader, template, template, public, key)
	secret, _ := x509.MarshalPKCS8PrivateKey(key)
	both := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})...)
	pair, err := tls.X509KeyPair(both, both)
	if err != nil {
		t.Fatal(err)
	}
	return save(t, t.TempDir(), "both.pem", string(both)), pair
}

func teamOptions(t *testing.T) (TeamOptions, *tls.Config) {
	own, page := identity(t)
	proxyFile, proxy := identity(t)
	roots := x509.NewCertPool()
	roots.AddCert(page.Leaf)
	o := TeamOptions{Listen: "127.0.0.1:0", Origin: "https://Shoal.example:443/", Cert: own, Key: own,
		ClientCA: proxyFile, UserHeader: "Remote-User", Tokens: t.TempDir()}
	return o, &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{proxy}}
}

func TestTeamStart(t *testing.T) {
	for part, change := range map[string]func(*TeamOptions){
		"also requires --tls-client-ca": func(o *TeamOptions) { o.ClientCA = "" },
		"use https://HOST":              func(o *TeamOptions) { o.Origin = "http://shoal.example" },
		"without a path":                func(o *TeamOptions) { o.Origin = "https://example.com/shoal" },
		"no PEM certificate":            func(o *TeamOptions) { o.ClientCA = os.DevNull },
		"must be a directory":           func(o *TeamOptions) { o.Tokens = o.Cert },
		"--role proxy":                  func(*TeamOptions) {},
	} {
		o, _ := teamOptions(t)
		change(&o)
		_, err := ListenTeam(t.Context(), o, newDaemon(t, api.RoleAdmin).transport)
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("%v; want %s", err, part)
		}
	}
}

func TestTeam(t *testing.T) {
	o, proxy := teamOptions(t)
	d := newDaemon(t, api.RoleProxy)
	auth, err := ListenTeam(t.Context(), o, d.transport)
	if err != nil {
		t.Fatal(err)
	}
	serve(t, New(auth, d.transport, true), auth.Listener)
	nobody := tab{t, d, transportTo(auth.Listener), "https://shoal.example", http.Header{pageHeader: {"1"}}}
	nobody.transport.TLSClientConfig = proxy
	anna, bob := nobody.with(o.UserHeader, "anna@example.com"), nobody.with(o.UserHeader, "bob")
	save(t, o.Tokens, "anna@example.com.token", "admin\r\n")
	anna.expect("GET /ui/session", 200, `{"Write":true,"User":"somebody","Role":"admin"}`)
	anna.with("Origin", "https://other.example").refused("GET /api/nodes", 403, "")
	anna.with("Host", "other.example").refused("GET /api/nodes", 403, "--origin")
	nobody.refused("GET /api/nodes", 401, o.UserHeader)
	nobody.refused("GET /", 401, o.UserHeader)
	nobody.with(o.UserHeader, "x/../anna@example.com").refused("GET /api/nodes", 401, "")
	twice := anna.with()
	twice.header.Add(o.UserHeader, "bob")
	twice.refused("GET /api/nodes", 401, "")
	bob.refused("GET /api/nodes", 403, "no token for the user bob")
	save(t, o.Tokens, "bob.token", " \n")
	bob.refused("GET /api/nodes", 403, "must contain only a token")

	save(t, o.Tokens, "bob.token", "reader")
	bob = bob.with(api.TokenHeader, "admin")
	bob.expect("GET /ui/session", 200, `{"User":"somebody","Role":"reader"}`)
	bob.send("GET /ui/stacks/shop/file", "")
	bob.send("POST /ui/stacks/shop/deploy", `{"File": "services: {web: {image: web}}"}`)
	bob.receives(bob.socket("/api/events"), websocket.MessageText, "200")
	bob.receives(bob.socket("/ui/shell/box"), websocket.MessageText, "message")
	requests := d.taken()
	for _, r := range requests {
		if tokens := r.Header.Values(api.TokenHeader); len(requests) < 5 || fmt.Sprint(tokens) != "[reader]" {
			t.Errorf("%s, one of %d requests, has the tokens %s", r.URL, len(requests), tokens)
		}
	}

	_, other := identity(t)
	for _, certificates := range [][]tls.Certificate{nil, {other}} {
		stranger := transportTo(auth.Listener)
		stranger.TLSClientConfig = &tls.Config{RootCAs: proxy.RootCAs, Certificates: certificates}
		if _, err := (&http.Client{Transport: stranger}).Get(anna.origin); err == nil {
			t.Errorf("a client with %d certificates got an answer", len(certificates))
		}
	}
}
