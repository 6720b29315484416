package ca

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// TestChangeOfRoots takes two nodes through a change of the certificate authority, one always a step behind. Every
// connection on the way works, and afterwards none works with the old certificate.
func TestChangeOfRoots(t *testing.T) {
	now := time.Now()
	old, next := must(NewRoot(now)), must(NewRoot(now))
	both, turned := slices.Concat(old.CertPEM(), next.CertPEM()), slices.Concat(next.CertPEM(), old.CertPEM())
	steps := func(id Identity) []*Credentials {
		before, after := credentials(old, id, now, 0), credentials(next, id, now, 0)
		return []*Credentials{before, must(before.WithRoots(both)), must(before.WithRoots(turned)),
			must(after.WithRoots(turned)), after}
	}
	m, w := steps(manager("m")), steps(worker("w"))
	for i := range m {
		for _, j := range []int{i, max(i-1, 0)} {
			for _, pair := range [][2]*Credentials{{m[i], w[j]}, {w[j], m[i]}} {
				server, client := NewSource(pair[0]), NewSource(pair[1])
				if _, _, err := shake(t, MutualServerConfig(server), MutualClientConfig(client)); err != nil {
					t.Errorf("steps %d and %d: %v", i, j, err)
				}
			}
		}
	}
	if _, _, err := shake(t, MutualServerConfig(NewSource(m[4])), tlsShowing(NewSource(w[0]))); err == nil {
		t.Error("a certificate of the former authority is accepted")
	}
	if _, err := w[0].WithRoots(next.CertPEM()); err == nil {
		t.Error("a node gave up the authority of its own certificate")
	}
	if info := m[2].TLSInfo(); info.TrustRoot != string(turned) ||
		string(info.CertIssuerPublicKey) != string(old.Cert.RawSubjectPublicKeyInfo) {
		t.Errorf("reported: %+v", info)
	}
}

// bound is a connection that records the context given to CloseWith.
type bound struct {
	net.Conn
	with chan context.Context
}

func (b bound) CloseWith(ctx context.Context) { b.with <- ctx }

func TestConnectionsEndWithTheTrustInTheirRoot(t *testing.T) {
	now := time.Now()
	old, next := must(NewRoot(now)), must(NewRoot(now))
	server := NewSource(
		must(credentials(next, manager("m"), now, 0).WithRoots(slices.Concat(next.CertPEM(), old.CertPEM()))))
	for _, root := range []*Root{old, next} {
		near, far := net.Pipe()
		b := bound{near, make(chan context.Context, 1)}
		done := make(chan error, 1)
		go func() {
			done <- tls.Client(far, MutualClientConfig(NewSource(
				must(credentials(root, worker("w"), now, 0).WithRoots(
					slices.Concat(old.CertPEM(), next.CertPEM())))))).Handshake()
		}()
		if err := tls.Server(b, MutualServerConfig(server)).Handshake(); err != nil {
			t.Fatal(err)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		ctx := <-b.with
		server.Swap(must(server.Current().WithRoots(next.CertPEM())))
		if ended := ctx.Err() != nil; ended != (root == old) {
			t.Errorf("a connection of %p, and %p is trusted no longer: ended %v", root, old, ended)
		}
	}
}

// cfssl is a server with the route for signing of CFSSL. It answers with the certificate that the function returns
// for a request.
func cfssl(t *testing.T, root *Root, sign func(signRequest) ([]byte, error)) *httptest.Server {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in signRequest
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil || r.Method != http.MethodPost ||
			r.URL.Path != "/api/v1/cfssl/sign" {
			t.Errorf("asked for %s %s: %v", r.Method, r.URL, err)
		}
		cert, err := sign(in)
		answer := map[string]any{
			"success":  err == nil,
			"result":   map[string]string{"certificate": string(cert)},
			"errors":   []any{},
			"messages": []any{},
		}
		if err != nil {
			answer["result"], answer["errors"] = nil, []any{map[string]any{"code": 1, "message": err.Error()}}
		}
		json.NewEncoder(w).Encode(answer)
	}))
	key := must(newKey())
	leaf := must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial(), DNSNames: []string{"localhost"}, NotAfter: time.Now().Add(time.Hour),
	}, root.Cert, key.Public(), root.key))
	clients := x509.NewCertPool()
	clients.AddCert(root.Cert)
	server.TLS = &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{leaf}, PrivateKey: key}},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    clients,
	}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server
}

// signFor signs the request of worker w for one key usage.
func signFor(root *Root, in signRequest, usage x509.ExtKeyUsage, life time.Duration) ([]byte, error) {
	start := root.Cert.NotBefore.Add(backdate)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		SerialNumber: serial(),
		Subject: pkix.Name{CommonName: "w", OrganizationalUnit: []string{unitWorker},
			Organization: []string{"c1"}},
		NotBefore: start, NotAfter: start.Add(life), ExtKeyUsage: []x509.ExtKeyUsage{usage},
	}, root.Cert, must(requestedKey([]byte(in.Request))), root.key)
	return encodeCert(der), err
}

func TestExternal(t *testing.T) {
	now := time.Now()
	root := must(NewRoot(now))
	csr, _, err := NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	other, _, err := NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	id := worker("w")
	for name, tt := range map[string]struct {
		sign func(signRequest) ([]byte, error)
		want string
	}{
		"signs": {func(in signRequest) ([]byte, error) {
			if in.Subject.CN != "w" || in.Subject.Names[0] != (signName{O: "c1", OU: unitWorker}) {
				t.Errorf("asked for %+v", in.Subject)
			}
			return root.Issue([]byte(in.Request), id, now, 0)
		}, ""},
		"signs another role": {func(in signRequest) ([]byte, error) {
			return root.Issue([]byte(in.Request), manager("w"), now, 0)
		}, "returned an unusable certificate"},
		"signs another key": {func(signRequest) ([]byte, error) { return root.Issue(other, id, now, 0) },
			"or for another key"},
		"is another": {func(in signRequest) ([]byte, error) {
			return must(NewRoot(now)).Issue([]byte(in.Request), id, now, 0)
		}, "unknown authority"},
		"signs for servers": {func(in signRequest) ([]byte, error) {
			return signFor(root, in, x509.ExtKeyUsageServerAuth, 24*time.Hour)
		}, "incompatible key usage"},
		"signs for a moment": {func(in signRequest) ([]byte, error) {
			return signFor(root, in, x509.ExtKeyUsageAny, time.Hour)
		}, "the certificate is valid for 1h0m0s, but the minimum is 2h0m0s"},
		"refuses": {func(signRequest) ([]byte, error) { return nil, context.Canceled }, context.Canceled.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			server := cfssl(t, root, tt.sign)
			e := &External{
				URL:    strings.Replace(server.URL, "127.0.0.1", "localhost", 1) + "/api/v1/cfssl/sign",
				Cert:   root.Cert,
				Source: NewSource(credentials(root, manager("m"), now, 0)),
			}
			cert, err := e.Issue(t.Context(), csr, id)
			if tt.want == "" && (err != nil || len(cert) == 0) ||
				tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("%v", err)
			}
		})
	}
}

// TestWhoDialledEndsAConnectionToo: the client closes its connection too when it no longer trusts the server's root.
// So a server with a copied certificate keeps no client.
func TestWhoDialledEndsAConnectionToo(t *testing.T) {
	now := time.Now()
	old, next := must(NewRoot(now)), must(NewRoot(now))
	both := slices.Concat(next.CertPEM(), old.CertPEM())
	client := NewSource(must(credentials(next, worker("w"), now, 0).WithRoots(both)))
	dial := func(root *Root) *tls.Conn {
		near, far := net.Pipe()
		t.Cleanup(func() { far.Close() })
		go func() {
			server := tls.Server(far,
				MutualServerConfig(NewSource(must(credentials(root, manager("m"), now, 0).WithRoots(both)))))
			_, _ = io.Copy(server, server) // until the client closes
		}()
		return must(Connect(t.Context(), near, client, ExpectedPeer{Role: swarm.NodeRoleManager}))
	}
	copied, fresh := dial(old), dial(next)
	client.Swap(must(client.Current().WithRoots(next.CertPEM())))
	if _, err := copied.Read(make([]byte, 1)); err == nil {
		t.Error("the connection to a server of the former authority is still open")
	}
	if _, err := fresh.Write([]byte("x")); err != nil {
		t.Error(err)
	}
	if _, err := fresh.Read(make([]byte, 1)); err != nil {
		t.Error(err)
	}
	fresh.Close()
}
