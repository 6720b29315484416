//go:build lab

package https

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/csv"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dataplane/httpproxy"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/web"
)

// balancer is HAProxy in front of all hosts. It connects to them from the machine's address in the lab.
type balancer struct {
	*cluster
	client web.Client
	stats  string
}

// startBalancer runs HAProxy until the end of the step. Its frontend "public" listens on loopback. frontend contains
// the rest of that bind line and further lines, and server contains the options of each host.
func (c *cluster) startBalancer(mode, frontend, server string, roots *x509.CertPool) balancer {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	c.must(err)
	socket, err := l.File()
	c.must(err, l.Close())
	defer socket.Close()
	b := balancer{c, web.Client{Proxy: netip.MustParseAddrPort(l.Addr().String()), Roots: roots},
		filepath.Join(c.dir, mode+".sock")}
	// The interval also limits the handshake of a health check, so it must be long enough for a busy machine.
	// Several threads would spin on each other's locks there.
	config := fmt.Sprintf(`global
	stats socket %s
	nbthread 1
	max-spread-checks 1ms
defaults
	mode %s
	timeout connect 1m
	timeout client 2m
	timeout server 2m
	timeout check 1m
frontend public
	default_backend nodes
	bind fd@3 %s
backend nodes
	option httpchk GET %s
	default-server check inter 3s fastinter 50ms downinter 100ms fall 5 rise 1 verify none %s
`, b.stats, mode, frontend, httpproxy.HealthPath, server)
	for _, h := range c.lab.Hosts() {
		config += fmt.Sprintf("\tserver %s %s:443\n", h.Name, h.Address)
	}
	path := filepath.Join(c.TempDir(), "haproxy.cfg")
	c.must(os.WriteFile(path, []byte(config), 0o600))
	cmd := exec.CommandContext(c.Context(), "haproxy", "-db", "-f", path)
	cmd.ExtraFiles, cmd.Stderr = []*os.File{socket}, c.Output()
	c.must(cmd.Start())
	c.Cleanup(func() { _ = cmd.Wait() }) // the end of the step kills it
	return b
}

// await waits until HAProxy reports a status for a host, and has no connection to it if it is down.
func (b balancer) await(host, status string) {
	labtest.Eventually(b, time.Minute, host+" to be "+status, func() error {
		conn, err := net.Dial("unix", b.stats)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, writeErr := io.WriteString(conn, "show stat\n")
		rows, err := csv.NewReader(conn).ReadAll()
		for _, row := range rows {
			field := func(name string) string { return row[slices.Index(rows[0], name)] }
			if field("svname") == host && field("status") == status && (status == "UP" || field("scur") == "0") &&
				strings.HasPrefix(field("check_status"), "L7") {
				return nil
			}
		}
		return errors.Join(fmt.Errorf("HAProxy reports %q", rows), writeErr, err)
	})
}

// checkClientAndDrain expects the client's address in the application, although the client forges another one. It then
// drains a node that runs a task.
func (b balancer) checkClientAndDrain() {
	for _, h := range b.lab.Hosts() {
		b.await(h.Name, "UP")
	}
	labtest.Eventually(b, time.Minute, "the client's address from every node", func() error {
		for range 2 * len(b.lab.Hosts()) {
			text, err := b.client.GetWith(b.Context(), "https://"+appName, http.Header{"X-Forwarded-For": {"10.0.0.1"}})
			if err != nil || !strings.Contains(text, "client=127.0.0.1\n") {
				return errors.Join(fmt.Errorf("the application received %q", text), err)
			}
		}
		return nil
	})
	tasks, err := lab.Running(b.Context(), b.lab, "app", 2)
	b.must(err)
	names, err := lab.Hostnames(b.Context(), b.lab)
	b.must(err)
	node := tasks[0].NodeID
	b.losesNothingVia([]web.Client{b.client}, 20*time.Millisecond, func() error {
		err := b.drainNode(node)
		b.await(names[node], "DOWN")
		return err
	})
	b.setAvailability(node, swarm.NodeAvailabilityActive)
	b.await(names[node], "UP")
}

func (c *cluster) setUp(setup api.HTTPSetup) {
	c.Helper()
	c.must(c.lab.Call(c.Context(), http.MethodPost, "/shoal/http/settings", setup, nil))
}

func (c *cluster) behindTCPBalancer() {
	c.setUp(api.HTTPSetup{ProxyProtocol: new(c.lab.Outside().String())})
	c.awaitDirect("400")
	c.startBalancer("tcp", "", "send-proxy-v2 check-ssl", c.ca.Roots).checkClientAndDrain()
	c.setUp(api.HTTPSetup{ProxyProtocol: new("")})
	c.awaitDirect("<nil>")
}

// awaitDirect waits until the result of a request without a load balancer contains the text, on all hosts.
func (c *cluster) awaitDirect(want string) {
	for _, client := range c.clients {
		labtest.Eventually(c, time.Minute, "the new settings", func() error {
			if _, err := client.Get(c.Context(), "https://"+appName); !strings.Contains(fmt.Sprint(err), want) {
				return errors.Join(fmt.Errorf("the result is not %s", want), err)
			}
			return nil
		})
	}
}

// behindHTTPBalancer uses HAProxy like a CDN. It terminates TLS, sends no server name to the nodes, and redirects all
// plain requests to HTTPS, including ACME challenges.
func (c *cluster) behindHTTPBalancer() {
	const name = "cdn.example.com"
	outside := c.lab.Outside()
	c.setUp(api.HTTPSetup{TrustedProxies: new(outside.String())})
	path, roots := c.selfSigned(appName, rpcName, name)
	frontend := fmt.Sprintf(`ssl crt %[1]s alpn h2,http/1.1
	bind %[2]s:443 ssl crt %[1]s
	bind %[2]s:80
	http-request redirect prefix https://%%[hdr(host),field(1,:)] code 301 unless { ssl_fc }
	http-request set-header X-Forwarded-Proto https
	option forwardfor`, path, outside)
	c.startBalancer("http", frontend, "ssl alpn h2,http/1.1 check-alpn http/1.1", roots).checkClientAndDrain()
	c.ca.SetRecords(name, outside)
	c.addName(name)
	c.certificate(name, nil)
	c.remove("extra")
	c.setUp(api.HTTPSetup{TrustedProxies: new("")})
}

// selfSigned returns a PEM file with a certificate and its key.
func (c *cluster) selfSigned(names ...string) (path string, roots *x509.CertPool) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	c.must(err)
	self := &x509.Certificate{DNSNames: names, NotAfter: time.Now().Add(time.Hour)}
	der, certErr := x509.CreateCertificate(rand.Reader, self, self, key.Public(), key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	chain := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	path, roots = filepath.Join(c.TempDir(), "balancer.pem"), x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	c.must(certErr, keyErr,
		os.WriteFile(path, append(chain, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})...), 0o600))
	return path, roots
}
