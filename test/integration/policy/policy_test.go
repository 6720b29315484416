//go:build lab

package policy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mdlayher/socket"
	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/policy"
	"shoal/test/framework/web"
)

// seeds returns the seeds of the matrix. SHOAL_POLICY_ROUNDS sets their number.
func seeds(first uint64) (out []uint64) {
	rounds, _ := strconv.ParseUint(os.Getenv("SHOAL_POLICY_ROUNDS"), 10, 16) // the default is one round
	for i := range max(rounds, 1) {
		out = append(out, first+i)
	}
	return out
}

// TestPolicy uses the default load balancer and datapath, unless SHOAL_LAB_BALANCER or SHOAL_LAB_DATAPATH is set.
func TestPolicy(t *testing.T) {
	c := newCluster(t)
	c.step("FirstConnections", firstConnections)
	c.step("Revocation", revocation)
	c.step("Names", names)
	c.step("HTTPRoute", httpRoute)
	c.step("Matrix", func(c *cluster) {
		m := deployMatrix(c)
		var attempts []attempt
		for _, seed := range seeds(1) {
			attempts = m.round(seed)
		}
		for _, h := range c.lab.Hosts() {
			c.must(c.lab.KillDaemon(c.Context(), h))
		}
		if err := m.compare("packets without daemons", attempts, m.sent); err != nil {
			c.Errorf("without daemons: %v", err)
		}
		healed := make(chan error, 1)
		go func() { healed <- c.lab.Heal(c.Context()) }()
		for done := false; !done; {
			done = len(healed) > 0
			if err := m.compare("packets during the restart", attempts, m.sent); err != nil {
				c.Errorf("while the daemons restart: %v", err)
				break
			}
		}
		c.must(<-healed)
	})
}

func TestMatrixWithoutEBPF(t *testing.T) {
	m := deployMatrix(newCluster(t, "--balancer", "nft", "--datapath", "kernel"))
	for _, seed := range seeds(101) {
		m.round(seed)
	}
}

func firstConnections(c *cluster) {
	protected := map[string]string{labels.AllowFrom: "newcomer:80", labels.Ready: "accepts"}
	c.must(web.Deploy(c.Context(), c.lab, policy.Service("vault", 3, protected)))
	open := httpServer(c)
	for _, test := range []struct {
		service, url string
		labels       map[string]string
		tasks, want  int
	}{
		{"newcomer", "http://vault/", nil, 12, 12},
		{"stranger", "http://vault/", nil, 3, 0},
		{"permitted", "http://" + open, map[string]string{labels.AllowTo: open}, 3, 3},
		{"confined", "http://" + open, map[string]string{labels.AllowTo: "none"}, 3, 0},
	} {
		succeeded, err := policy.FirstRequests(c.Context(), c.lab, test.service, test.tasks, test.labels, test.url)
		if c.must(err); succeeded != test.want {
			c.Errorf("%d first requests of %s succeeded, want %d", succeeded, test.service, test.want)
		}
	}
	// The tasks have exited, and their connections must still be attributed to their services.
	refused := c.netctl("allow", "refused")
	if !strings.Contains(refused, "stranger") || strings.Contains(refused, "newcomer") {
		c.Errorf("netctl allow refused printed:\n%s", refused)
	}
}

// httpServer serves HTTP outside the cluster, and returns its address.
func httpServer(c *cluster) string {
	l, err := net.Listen("tcp", hostPort(c.lab.Outside().String(), 0))
	c.must(err)
	server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
		ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // it returns when the server is closed
	c.Cleanup(func() {
		c.must(server.Close())
		serving.Wait()
	})
	return l.Addr().String()
}

// open returns a connection that lasts until the test ends. It waits until the policy allows the connection.
func (c *cluster) open(from swarm.Task, protocol string, to netip.AddrPort) (conn *socket.Conn) {
	c.Helper()
	labtest.Eventually(c, 30*time.Second, "a connection to "+to.String(), func() (err error) {
		conn, err = connect(c.Context(), policy.Namespace(from), protocol, anySource, to)
		return err
	})
	c.Cleanup(func() { c.must(conn.Close()) })
	return conn
}

func (c *cluster) use(conn *socket.Conn) error {
	ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(10*time.Second))
	defer cancel()
	return exchange(ctx, conn)
}

// awaitClosed sends nothing on a TCP connection, because idle connections must be closed too.
func (c *cluster) awaitClosed(tcp, udp *socket.Conn) {
	c.Helper()
	ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(30*time.Second))
	defer cancel()
	if _, err := io.Copy(io.Discard, contextReader{ctx, tcp}); !errors.Is(err, unix.ECONNRESET) &&
		!errors.Is(err, unix.ECONNABORTED) {
		c.Fatalf("the TCP connection was not closed: %v", err)
	}
	labtest.Eventually(c, 30*time.Second, "the rejection of the UDP flow", func() error {
		if err := c.use(udp); !errors.Is(err, unix.ECONNREFUSED) {
			return errors.Join(errors.New("the flow is not rejected"), err)
		}
		return nil
	})
}

type contextReader struct {
	ctx  context.Context
	conn *socket.Conn
}

func (r contextReader) Read(b []byte) (int, error) { return r.conn.ReadContext(r.ctx, b) }

func revocation(c *cluster) {
	c.must(web.Deploy(c.Context(), c.lab,
		policy.Service("db", 1, nil, lab.On("h2")), policy.Service("api", 1, nil, lab.On("h1"))))
	db, client := c.task("db"), c.task("api")
	at := func(t swarm.Task, port uint16) netip.AddrPort { return netip.AddrPortFrom(policy.Addrs(t)[0], port) }
	external := netip.AddrPortFrom(c.lab.Outside(), firstPort)
	for _, protocol := range []string{"tcp", "udp"} {
		echo(c.T, policy.Namespace(db), protocol, at(db, firstPort))
		echo(c.T, policy.Namespace(db), protocol, at(db, secondPort))
		echo(c.T, policy.Namespace(client), protocol, at(client, firstPort))
		echo(c.T, "", protocol, external)
	}
	kept := []*socket.Conn{c.open(client, "tcp", at(db, secondPort)), c.open(db, "tcp", at(client, firstPort)),
		c.open(db, "udp", at(client, firstPort)), c.open(db, "tcp", external)}
	tcp, udp := c.open(client, "tcp", at(db, firstPort)), c.open(client, "udp", at(db, firstPort))
	c.setLabel("db", labels.AllowFrom, "api:7002")
	c.awaitClosed(tcp, udp)

	c.setLabel("db", labels.AllowFrom, "api")
	tcp, udp = c.open(client, "tcp", at(db, firstPort)), c.open(client, "udp", at(db, firstPort))
	c.setLabel("db", labels.AllowFrom, "api:7002")
	c.awaitClosed(tcp, udp)

	tcp, udp = c.open(client, "tcp", external), c.open(client, "udp", external)
	c.setLabel("api", labels.AllowTo, "none")
	c.awaitClosed(tcp, udp)
	for i, conn := range kept {
		if err := c.use(conn); err != nil {
			c.Errorf("allowed connection %d was closed: %v", i, err)
		}
	}
	if c.task("db").ID != db.ID || c.task("api").ID != client.ID {
		c.Error("a change of labels replaced a task")
	}
}

// upstream is a DNS server outside the cluster. Every name is an alias of a name with the server's own address.
type upstream struct {
	addr  netip.Addr
	names sync.Map
}

func (u *upstream) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	q, reply := query.Question[0], new(dns.Msg).SetReply(query)
	u.names.Store(q.Name, true)
	if q.Qtype == dns.TypeA && !strings.HasPrefix(q.Name, "_") { // SRV names have no addresses
		reply.Answer = []dns.RR{
			&dns.CNAME{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeCNAME, Class: q.Qclass}, Target: "cdn.test."},
			&dns.A{Hdr: dns.RR_Header{Name: "cdn.test.", Rrtype: dns.TypeA, Class: q.Qclass}, A: u.addr.AsSlice()}}
	}
	_ = w.WriteMsg(reply) // the client reports a missing reply
}

func startUpstream(c *cluster) *upstream {
	u := &upstream{addr: c.lab.Outside()}
	conn, err := net.ListenPacket("udp", hostPort(u.addr.String(), 53))
	c.must(err)
	var serving sync.WaitGroup
	serving.Go(func() { _ = dns.ActivateAndServe(nil, conn, u) }) // it returns when the socket is closed
	c.Cleanup(func() {
		c.must(conn.Close())
		serving.Wait()
	})
	return u
}

// query asks a DNS server from a task's namespace, and returns the response code.
func (c *cluster) query(from swarm.Task, server, name string) (rcode int, err error) {
	conn, err := netns.Dial(c.Context(), policy.Namespace(from), "udp", hostPort(server, 53))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	client := dns.Client{Timeout: labtest.Within(10 * time.Second)}
	reply, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), &dns.Conn{Conn: conn})
	if err != nil {
		return 0, err
	}
	return reply.Rcode, nil
}

func (c *cluster) expect(from swarm.Task, to netip.AddrPort, want bool) error {
	got, err := reaches(c.Context(), policy.Namespace(from), "tcp", anySource, to)
	if err == nil && got != want {
		return fmt.Errorf("a connection to %s: allowed is %t, want %t", to, got, want)
	}
	return err
}

func (c *cluster) expectResponse(from swarm.Task, name string, want int) error {
	got, err := c.query(from, "127.0.0.11", name)
	if err == nil && got != want {
		return fmt.Errorf("the response for %s is %s, want %s", name, dns.RcodeToString[got], dns.RcodeToString[want])
	}
	return err
}

// names follows a service without overlay networks from watch mode to the suggested label.
func names(c *cluster) {
	u := startUpstream(c)
	first, second := netip.AddrPortFrom(u.addr, firstPort), netip.AddrPortFrom(u.addr, secondPort)
	echo(c.T, "", "tcp", first)
	echo(c.T, "", "tcp", second)
	spec := lab.Service("pay_worker", 1, lab.On("h3"))
	spec.Labels = map[string]string{api.LabelStack: "pay", labels.AllowMode: labels.ModeWatch}
	spec.TaskTemplate.ContainerSpec.DNSConfig = &swarm.DNSConfig{Nameservers: []netip.Addr{u.addr}}
	c.must(web.Deploy(c.Context(), c.lab, spec))
	worker := c.task(spec.Name)
	c.must(c.expectResponse(worker, "api.bank.test.", dns.RcodeSuccess))
	old := c.open(worker, "tcp", first)
	const suggested = "api.bank.test:7001, _db._tcp.bank.test:9/udp"
	c.must(c.expectResponse(worker, "_db._tcp.bank.test.", dns.RcodeSuccess))
	if out := c.netctl("allow", "suggest", "pay"); !strings.Contains(out, `shoal.allow.to: "`+suggested+`"`) {
		c.Fatalf("netctl allow suggest printed:\n%s", out)
	}

	c.setLabel(spec.Name, labels.AllowTo, suggested)
	labtest.Eventually(c, 30*time.Second, "enforcement", func() error { return c.expect(worker, second, false) })
	c.must(c.use(old), c.expect(worker, first, true)) // the task has not resolved the name again
	c.must(c.expectResponse(worker, "_db._tcp.bank.test.", dns.RcodeSuccess),
		c.expectResponse(worker, "secret.tunnel.test.", dns.RcodeNameError))
	if _, err := c.query(worker, u.addr.String(), "secret.tunnel.test."); !errors.Is(err, unix.ECONNREFUSED) {
		c.Errorf("a direct query to the task's own DNS server returned %v", err)
	}
	if _, leaked := u.names.Load("secret.tunnel.test."); leaked {
		c.Error("an unlisted name reached the upstream server")
	}

	c.setLabel(spec.Name, labels.AllowTo, "*.mail.test:7002")
	labtest.Eventually(c, 30*time.Second, "the new label", func() error { return c.expect(worker, first, false) })
	c.must(c.lab.KillDaemon(c.Context(), c.lab.Hosts()[2]))
	c.must(c.expect(worker, second, false), c.expectResponse(worker, "eu.smtp.mail.test.", dns.RcodeSuccess),
		c.expect(worker, second, true), c.expect(worker, first, false),
		c.expectResponse(worker, "cdn.test.", dns.RcodeSuccess),
		c.expectResponse(worker, "api.bank.test.", dns.RcodeNameError))
	c.must(c.lab.Hosts()[2].Command(c.Context(), "nft", "flush", "ruleset").Run(), c.lab.Heal(c.Context()))
	labtest.Eventually(c, 30*time.Second, "the repair of the rules and the resolved address", func() error {
		// A connection that starts without masquerading hangs until its timeout.
		if err := c.lab.Hosts()[2].Command(c.Context(), "nft", "list", "table", "inet", "shoal_nat").Run(); err != nil {
			return err
		}
		return errors.Join(c.expect(worker, first, false), c.expect(worker, second, true))
	})

	c.must(policy.SetLabels(c.Context(), c.lab, spec.Name, nil))
	labtest.Eventually(c, 30*time.Second, "the removal of the label", func() error {
		return errors.Join(c.expect(worker, first, true), c.expectResponse(worker, "other.test.", dns.RcodeSuccess))
	})
}

// httpRoute checks that a service that allows no clients is still served by the HTTP proxy.
func httpRoute(c *cluster) {
	set := map[string]string{labels.AllowFrom: "none", labels.HTTPHost: "site.test", labels.HTTPTLS: labels.TLSOff}
	c.must(web.Deploy(c.Context(), c.lab, policy.Service("site", 1, set)))
	for _, h := range c.lab.Hosts() {
		labtest.Eventually(c, 30*time.Second, "a response through "+h.Name, func() error {
			request, err := http.NewRequestWithContext(c.Context(), http.MethodGet, "http://"+h.Address.String(), nil)
			if err != nil {
				return err
			}
			request.Host, request.Close = "site.test", true
			response, err := new(http.Transport).RoundTrip(request)
			if err != nil {
				return err
			}
			if response.StatusCode != http.StatusOK {
				err = errors.New(response.Status)
			}
			return errors.Join(err, response.Body.Close())
		})
	}
	c.must(c.expect(c.task("api"), netip.AddrPortFrom(policy.Addrs(c.task("site"))[0], 80), false))
}
