//go:build lab

package addresses

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/overlay/netns"
	"shoal/test/framework/failover"
	"shoal/test/framework/lab"
)

var starts = flag.Uint64("starts", 24, "the number of tasks that start during the capture at the router")

var outAddrs = lab.ClientLinkAddrs(210)

// serveOutside runs servers behind the router that tell their clients' addresses, over TCP, UDP and DNS.
func (c *cluster) serveOutside(addr netip.Addr) {
	at := func(port uint16) string { return netip.AddrPortFrom(addr, port).String() }
	var listener net.Listener
	var packets, queries net.PacketConn
	c.must(netns.Do(c.lab.RoutedClient().NamespacePath(), func() (err error) {
		var errs [3]error
		listener, errs[0] = (&net.ListenConfig{KeepAlive: 5 * time.Second}).Listen(c.Context(), "tcp", at(80))
		packets, errs[1] = net.ListenPacket("udp", at(80))
		queries, errs[2] = net.ListenPacket("udp", at(53))
		return errors.Join(errs[:]...)
	}))
	web := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // the response shows nothing of a broken request
		fmt.Fprintf(w, "client=%s\n", r.RemoteAddr)
	})}
	names := &dns.Server{PacketConn: queries, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		reply.Answer = []dns.RR{&dns.TXT{Txt: []string{"client=" + w.RemoteAddr().String()},
			Hdr: dns.RR_Header{Name: query.Question[0].Name, Rrtype: dns.TypeTXT, Class: dns.ClassINET}}}
		_ = w.WriteMsg(reply) // the client retries
	})}
	c.Cleanup(func() { c.must(web.Close(), packets.Close(), queries.Close()) })
	go func() { _ = web.Serve(listener) }()      // ends with Close
	go func() { _ = names.ActivateAndServe() }() // likewise
	go func() {
		for buffer := make([]byte, 64); ; {
			_, from, err := packets.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = packets.WriteTo(fmt.Appendf(nil, "client=%s\n", from), from) // the client retries
		}
	}()
}

// lookup sends one DNS query from a namespace, and returns the response as text.
func (c *cluster) lookup(namespace string, server netip.AddrPort, name string, kind uint16) (string, error) {
	conn, err := c.dial(namespace, "udp", server)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	queries := &dns.Conn{Conn: conn}
	if err := queries.WriteMsg(new(dns.Msg).SetQuestion(name, kind)); err != nil {
		return "", err
	}
	reply, err := queries.ReadMsg()
	return fmt.Sprint(reply), err
}

var taskDNS = netip.MustParseAddrPort("127.0.0.11:53")

// leavesFrom waits until a task's connections and DNS queries come from the addresses.
func (c *cluster) leavesFrom(t swarm.Task, addrs []netip.Addr) {
	c.Helper()
	for i, addr := range addrs {
		c.expect(namespaceOf(t), lab.ClientAddrs()[i], client(addr))
	}
	c.eventually("a forwarded DNS query", func() error {
		reply, err := c.lookup(namespaceOf(t), taskDNS, "partner.example.", dns.TypeTXT)
		if err == nil && !strings.Contains(reply, client(addrs[0])) {
			return errors.New(reply)
		}
		return err
	})
}

// isRejected waits until a task's connection fails without a timeout.
func (c *cluster) isRejected(t swarm.Task, to netip.Addr) {
	c.Helper()
	for _, protocol := range []string{"tcp", "udp"} {
		c.eventually("a rejected connection over "+protocol, func() error {
			response, err := c.ask(namespaceOf(t), protocol, to)
			if timeout, _ := errors.AsType[net.Error](err); err == nil || timeout != nil && timeout.Timeout() {
				return fmt.Errorf("got %q, %v", response, err)
			}
			return nil
		})
	}
}

// serverPeers returns the remote ends of the TCP connections that the servers behind the router still know.
func (c *cluster) serverPeers() (peers []netip.AddrPort) {
	for line := range strings.Lines(c.run(c.lab.RoutedClient(), "ss --no-header --tcp --numeric state connected")) {
		fields := strings.Fields(line)
		peer, err := netip.ParseAddrPort(fields[len(fields)-1])
		c.must(err)
		peers = append(peers, peer)
	}
	return peers
}

// onlyFrom fails the test if the router receives a packet for the client from other addresses while run runs. A
// previous gateway may reset its earlier connections, because the server still sends packets on them.
func (c *cluster) onlyFrom(addrs []netip.Addr, run func()) {
	c.Helper()
	earlier := c.serverPeers()
	stop := c.capture(c.lab.Router().NamespacePath(), func(p packet) bool {
		return p.link == lab.ClientLink && slices.Contains(lab.ClientAddrs(), p.to) &&
			!slices.Contains(earlier, p.resetFrom())
	})
	run()
	sources := map[netip.Addr]int{}
	for _, p := range stop() {
		sources[p.from]++
		if sources[p.from] == 1 && !slices.Contains(addrs, p.from) {
			c.Errorf("a packet came from %s at %s: %x", p.from, p.at.Format(time.StampMilli), p.head)
		}
	}
	c.Logf("packets at the router, by source: %v", sources)
	if sources[addrs[0]] == 0 {
		c.Errorf("no packet came from %s", addrs[0])
	}
}

func TestOutboundAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "outbound", 162)
	for _, addr := range lab.ClientAddrs() {
		c.serveOutside(addr)
	}
	task := c.create("mail", 1, lab.On("h4"), labeled(labels.Outbound, "h3"), lab.Published(8080, network.TCP))[0]
	c.step("a named node", func(c *cluster) {
		c.onlyFrom(lab.ClientLinkAddrs(3), func() {
			c.leavesFrom(task, lab.ClientLinkAddrs(3))
			for _, to := range lab.ClientAddrs() {
				c.run(c.h4, fmt.Sprintf("nsenter --net=%s busybox ping -c 1 -W 5 %s", namespaceOf(task), to))
				c.uploads(task, to)
			}
		})
	})
	c.step("published ports and other services are not affected", func(c *cluster) {
		for _, from := range []string{c.lab.RoutedClient().NamespacePath(), namespaceOf(task)} {
			conn, err := c.dial(from, "tcp", netip.AddrPortFrom(lab.ClientLinkAddrs(4)[0], 8080))
			c.must(err)
			c.must(conn.Close())
		}
		c.leavesFrom(c.create("other", 1, lab.On("h4"))[0], lab.ClientLinkAddrs(4))
	})
	c.step("network policy", func(c *cluster) {
		c.update("mail", labeled(labels.AllowTo, "partner.example, "+lab.ClientAddrs()[0].String()))
		c.isRejected(task, lab.ClientAddrs()[1])
		c.leavesFrom(task, lab.ClientLinkAddrs(3)[:1])
		c.update("mail", labeled(labels.AllowTo, ""))
	})
	c.step("deleted routing rules and a deleted tunnel", func(c *cluster) {
		c.onlyFrom(lab.ClientLinkAddrs(3), func() {
			for _, damage := range []string{"ip rule del priority 8300", "ip link del shoal_out", "nft flush ruleset"} {
				c.run(c.h4, damage)
				c.leavesFrom(task, lab.ClientLinkAddrs(3))
			}
		})
	})
	c.step("the gateway is lost", func(c *cluster) {
		c.onlyFrom(lab.ClientLinkAddrs(3), func() {
			c.must(c.lab.Unplug(c.Context(), c.h3))
			c.isRejected(task, lab.ClientAddrs()[0])
			c.statusNames("service mail: the gateway node h3 does not respond")
			c.must(c.lab.Heal(c.Context()))
			c.leavesFrom(task, lab.ClientLinkAddrs(3))
		})
		c.statusNames("!outbound gateway")
	})
	c.step("a floating address", func(c *cluster) {
		c.must(failover.Create(c.Context(), c.lab, "out", outAddrs))
		for _, to := range lab.ClientAddrs() { // the server will send keepalive probes to the previous gateway
			idle, err := c.dial(namespaceOf(task), "tcp", netip.AddrPortFrom(to, 80))
			c.must(err)
			defer idle.Close()
		}
		c.update("mail", labeled(labels.Outbound, "@out"))
		c.leavesFrom(task, outAddrs)
		c.onlyFrom(outAddrs, func() { c.startTasksThroughFailures(task) })
	})
	c.step("the label is removed", func(c *cluster) {
		c.update("mail", labeled(labels.Outbound, ""))
		c.leavesFrom(task, lab.ClientLinkAddrs(4))
		c.eventually("no traces on the host", func() error {
			all := c.run(c.h4, "ip link") + c.run(c.h4, "ip rule") + c.run(c.h4, "nft list tables")
			if strings.Contains(all, "shoal_out") || strings.Contains(all, "lookup 84") {
				return errors.New(all)
			}
			return nil
		})
	})
}

// uploads sends a request that needs packets of the largest size.
func (c *cluster) uploads(t swarm.Task, to netip.Addr) {
	c.Helper()
	const size = 1 << 20
	conn, err := c.dial(namespaceOf(t), "tcp", netip.AddrPortFrom(to, 80))
	c.must(err)
	defer conn.Close()
	c.must(conn.SetDeadline(time.Now().Add(time.Minute)))
	_, err = fmt.Fprintf(conn, "POST / HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s", size, make([]byte, size))
	c.must(err)
	if response, err := io.ReadAll(conn); !strings.Contains(string(response), "client=") {
		c.Fatalf("the upload to %s ended with %q, %v", to, response, err)
	}
}

// startTasksThroughFailures runs a job whose tasks send a datagram as their first action. Meanwhile, the gateway moves
// to each node and fails, daemons restart, and the task of a service sends all the time.
func (c *cluster) startTasksThroughFailures(steady swarm.Task) {
	c.must(c.lab.Call(c.Context(), http.MethodPost, "/services/create", lab.Service("job", 1,
		labeled(labels.Outbound, "@out"), func(s *swarm.ServiceSpec) {
			s.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{
				MaxConcurrent: new(uint64(6)), TotalCompletions: starts}}
			s.TaskTemplate.RestartPolicy.Condition = swarm.RestartPolicyConditionOnFailure
			s.TaskTemplate.ContainerSpec.Args = []string{"udp", netip.AddrPortFrom(lab.ClientAddrs()[0], 80).String()}
		}), nil))
	defer c.remove("job")
	defer c.flood(steady)()
	for round, done := 0, uint64(0); done < *starts || round < 2; round++ {
		target := []lab.Host{c.h3, c.h4, c.h2}[round%3]
		c.eventually("the move to "+target.Name, func() error {
			if h, err := failover.Holder(c.lab, outAddrs...); err != nil || h != target {
				return errors.Join(err, failover.Move(c.Context(), c.lab, "out", target), os.ErrDeadlineExceeded)
			}
			return nil
		})
		c.leavesFrom(steady, outAddrs)
		c.must(c.lab.KillDaemon(c.Context(), target))
		c.leavesFrom(steady, outAddrs)
		c.must(c.lab.StartDaemon(c.Context(), target))
		if target != c.h4 {
			c.must(c.lab.PowerCut(c.Context(), target))
			c.leavesFrom(steady, outAddrs)
		}
		c.must(c.lab.Heal(c.Context()))
		done = c.completed("job")
		c.Logf("round %d: %d tasks have completed", round+1, done)
	}
}

func (c *cluster) completed(job string) (n uint64) {
	c.eventually("the status of "+job, func() error {
		var list []swarm.Service
		err := c.lab.Call(c.Context(), http.MethodGet, "/services?status=true", nil, &list)
		for _, s := range list {
			if s.Spec.Name == job {
				n = s.ServiceStatus.CompletedTasks
			}
		}
		return err
	})
	return n
}

// flood sends datagrams from one socket of each family, whose conntrack entries outlast a change of the gateway.
func (c *cluster) flood(t swarm.Task) (stop func()) {
	ticker, ended := time.NewTicker(5*time.Millisecond), make(chan struct{})
	var conns []net.Conn
	for _, to := range lab.ClientAddrs() {
		conn, err := c.dial(namespaceOf(t), "udp", netip.AddrPortFrom(to, 80))
		c.must(err)
		c.must(conn.SetDeadline(time.Time{}))
		conns = append(conns, conn)
	}
	go func() {
		for {
			select {
			case <-ended:
				return
			case <-ticker.C:
			}
			for _, conn := range conns {
				_, _ = conn.Write([]byte("x")) // the gateway is sometimes missing
			}
		}
	}()
	return func() {
		ended <- struct{}{}
		ticker.Stop()
		c.must(conns[0].Close(), conns[1].Close())
	}
}
