//go:build lab

package https

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/moby/moby/api/types/network"
	"golang.org/x/sys/unix"

	"shoal/control/api/labels"
	"shoal/node/diag"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/web"
)

const localName, remoteName, meshPort = "local.example.com", "remote.example.com", 8080

// TestFastPath connects to the proxy of h1, which has a local task and a remote task.
func TestFastPath(t *testing.T) {
	c := newCluster(t, lab.Config{Hosts: 2})
	if !labtest.UsesEBPF(t, c.datapath()) {
		return
	}
	c.pointToCluster(localName)
	c.pointToCluster(remoteName)
	c.must(web.Deploy(t.Context(), c.lab,
		web.Service("local", 1, map[string]string{labels.HTTPHost: localName}, lab.On("h1")),
		web.Service("remote", 1, map[string]string{labels.HTTPHost: remoteName, labels.Source: "nat"}, lab.On("h2"),
			lab.Published(meshPort, network.TCP))))
	c.certificate(localName, nil)
	c.certificate(remoteName, nil)
	c.clients[1].Proxy = netip.AddrPortFrom(c.entry().Address6, 443)
	c.sh(`nft 'table inet watch { counter seen {}
		chain forwarded { type filter hook forward priority -400; meta l4proto tcp counter name seen; }; }'`)
	c.step("bypass", (*cluster).awaitFastPath)
	c.step("masqueraded mesh clients", (*cluster).masqueradedMeshClients)
	c.step("reserved sources", (*cluster).reservedSources)
	c.step("user chain", (*cluster).userChain)
	c.step("offloads and a bad link", (*cluster).offloadsAndBadLink)
	c.step("vanished client", (*cluster).vanishedClient)
	c.step("handover", (*cluster).handover)
}

func (c *cluster) entry() lab.Host { return c.lab.Hosts()[0] }

// sh runs a script in the network namespace of h1.
func (c *cluster) sh(script string, args ...any) string {
	c.Helper()
	return c.shOn(c.entry(), script, args...)
}

func (c *cluster) shOn(h lab.Host, script string, args ...any) string {
	c.Helper()
	cmd := h.Command(c.Context(), "sh", "-ec", fmt.Sprintf(script, args...))
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

// count runs a script that prints a number.
func (c *cluster) count(script string, args ...any) int {
	c.Helper()
	n, err := strconv.Atoi(c.sh(script, args...))
	c.must(err)
	return n
}

func (c *cluster) datapath() (path diag.DataPath) {
	c.must(c.entry().Call(c.Context(), http.MethodGet, "/shoal/datapath", nil, &path))
	return path
}

// openSockets opens a WebSocket to each task in each address family.
func (c *cluster) openSockets() (sockets []web.Socket) {
	c.Helper()
	for _, client := range c.clients {
		for _, name := range []string{localName, remoteName} {
			socket, err := client.OpenSocket(c.Context(), name)
			c.must(err)
			c.Cleanup(func() { _ = socket.CloseNow() }) // the test may have closed it
			sockets = append(sockets, socket)
		}
	}
	return sockets
}

// bypassesKernel waits until the host's forwarding, the bridge and the VXLAN device together count fewer packets than
// one direction of the sockets' messages would need.
func (c *cluster) bypassesKernel(sockets ...web.Socket) {
	const messages = 20
	pid := c.proxyPid(c.entry())
	packets := func() int {
		return c.count(`nft list counter inet watch seen |
			awk '$1 == "packets" {n += $2} $1 ~ /^(br0|vx)/ {n += $3 + $11} END {print n}' - /proc/%d/net/dev`, pid)
	}
	labtest.Eventually(c, 20*time.Second, "the fast path", func() error {
		before := packets()
		for i := range messages * len(sockets) {
			c.must(sockets[i/messages].Echo(c.Context()))
		}
		if n := packets() - before; n >= messages {
			return fmt.Errorf("the slow path counted %d packets for %d messages", n, messages*len(sockets))
		}
		return nil
	})
}

func (c *cluster) awaitFastPath() { c.bypassesKernel(c.openSockets()...) }

// masqueradedMeshClients reach the task from the same address as the proxy.
func (c *cluster) masqueradedMeshClients() {
	sockets, options := c.openSockets(), &websocket.DialOptions{HTTPClient: &http.Client{Transport: &http.Transport{}}}
	for _, client := range c.clients {
		url := fmt.Sprintf("ws://%s/echo", netip.AddrPortFrom(client.Proxy.Addr(), meshPort))
		conn, _, err := websocket.Dial(c.Context(), url, options) //nolint:bodyclose // Dial closes the body
		c.must(err)
		c.Cleanup(func() { c.must(conn.CloseNow()) })
		c.must(web.Socket{Conn: conn}.Echo(c.Context()))
		if client.Proxy.Addr().Is4() { // before Linux 6.6, IPv6 replies use the VXLAN device
			sockets = append(sockets, web.Socket{Conn: conn})
		}
	}
	c.bypassesKernel(sockets...)
}

// reservedSources connects from the addresses that the proxy treats as loopback clients. The host routes them to the
// client, because eBPF would otherwise leave them to the kernel for that reason alone.
func (c *cluster) reservedSources() {
	h2 := c.lab.Hosts()[1]
	for i, source := range []string{"169.254.128.5", "fd53:686f:616c:3::5"} {
		c.sh("ip route add %s via %s table 88; ip -%d rule add to %[1]s table 88",
			source, []netip.Addr{h2.Address, h2.Address6}[i], 4+2*i)
		c.shOn(h2, "ip addr add %s dev lo nodad", source)
		ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(200*time.Millisecond))
		err := netns.Do(h2.NamespacePath(), func() error {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
			conn, err := dialer.DialContext(ctx, "tcp", c.clients[i].Proxy.String())
			if err != nil {
				return err
			}
			return conn.Close()
		})
		cancel()
		if entries := c.sh("conntrack -L -s %s 2>/dev/null", source); !os.IsTimeout(err) || entries != "" {
			c.Errorf("the SYN from %s was not dropped: %v, %s", source, err, entries)
		}
		c.shOn(h2, "ip addr del %s dev lo", source)
		c.sh("ip -%d rule del table 88", 4+2*i)
	}
}

func (c *cluster) userChain() {
	sockets := c.openSockets()
	c.bypassesKernel(sockets...)
	c.sh("nft add rule inet shoal_nat user meta l4proto tcp ct original proto-dst 443 reject with tcp reset")
	labtest.Eventually(c, time.Minute, "the rule in the API", func() error {
		ports := strings.Join(c.datapath().FilteredPorts, "\n")
		if !strings.Contains(ports, "443/tcp") || !strings.Contains(ports, "user") {
			return fmt.Errorf("the filtered ports are %q", ports)
		}
		return nil
	})
	for i, socket := range sockets {
		labtest.Eventually(c, 20*time.Second, "the rule to apply", func() error {
			_, err := c.clients[i%2].Handshake(c.Context(), localName)
			if !errors.Is(err, unix.ECONNREFUSED) || socket.Echo(c.Context()) == nil {
				return errors.Join(errors.New("a connection was not rejected"), err)
			}
			return nil
		})
	}
	c.sh("nft flush chain inet shoal_nat user; conntrack -D -p tcp --dport 443 || true") // it fails without entries
	c.awaitFastPath()
}

// offloadsAndBadLink damages the packets between the proxy and the task, where TLS does not protect the data. It
// changes one byte of a packet, because a checksum can miss two random changes.
func (c *cluster) offloadsAndBadLink() {
	size, h2 := int((1<<20)/labtest.TimeoutFactor()), c.lab.Hosts()[1]
	transfers := func() {
		for _, offloads := range []string{
			"tx off rx off gso off gro off", "tx on rx on gso on tso off gro on", "tso on gro off",
		} {
			c.Log(offloads)
			for _, h := range c.lab.Hosts() {
				c.shOn(h, "ethtool -K eth0 %s", offloads)
			}
			c.transfer(size)
		}
	}
	transfers()
	// The emulated link segments the packets and completes their checksums, before the rule changes them.
	c.must(c.lab.ShapeLink(c.Context(), h2, lab.Link{Loss: 0.2}))
	c.must(c.lab.LANCommand(c.Context(), "nft", `table bridge damage { chain c { type filter hook forward priority 0
		iifname { h2-in, h2-out } udp dport 4789 meta length > 1000 numgen inc mod 100 0 @th,1600,8 set 0; }; }`).Run())
	transfers()
	c.must(c.lab.ShapeLink(c.Context(), h2, lab.Link{}))
	if c.count("awk '/^Tcp: [0-9]/ {print $NF}' /proc/%d/net/snmp", c.proxyPid(c.entry())) == 0 {
		c.Error("the proxy's namespace has counted no checksum error")
	}
}

// transfer sends random data to the remote task and back, in each address family.
func (c *cluster) transfer(size int) {
	c.Helper()
	ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(time.Minute))
	defer cancel()
	for _, client := range c.clients {
		socket, err := client.OpenSocket(ctx, remoteName)
		c.must(err)
		want, got, sent := make([]byte, size), make([]byte, size), make(chan error, 1)
		rand.Read(want)
		go func() { sent <- socket.Write(ctx, websocket.MessageText, want) }()
		_, err = io.ReadFull(websocket.NetConn(ctx, socket.Conn, websocket.MessageText), got)
		c.must(err, <-sent, socket.CloseNow())
		if !bytes.Equal(got, want) {
			c.Fatalf("%s returned corrupt data", client.Proxy)
		}
	}
}

// handover opens connections just before each event, so that netfilter has seen none of their segments.
func (c *cluster) handover() {
	ctx, h, wrapper := c.Context(), c.entry(), filepath.Join(c.dir, "without-ebpf")
	c.sh(`printf '#!/bin/sh\nexec %s "$@" --datapath kernel\n' >%s; chmod +x %[2]s`, labtest.Daemon(c), wrapper)
	var sockets []web.Socket
	survive := func(errs ...error) {
		c.Helper()
		c.must(errs...)
		sockets = append(sockets, c.openSockets()...)
		for _, socket := range sockets {
			c.must(socket.Echo(ctx))
		}
	}
	survive()
	survive(c.lab.KillDaemon(ctx, h))
	survive(c.lab.Heal(ctx))
	c.bypassesKernel(sockets...)
	survive()
	survive(c.lab.ReplaceDaemon(ctx, h, wrapper))
	labtest.Eventually(c, time.Minute, "the removal of the eBPF programs", func() error {
		return h.Command(ctx, "sh", "-c", "! ls "+h.Dir+"/exec/fastpath/*/from_wire*").Run()
	})
	survive()
	for _, socket := range sockets {
		c.must(socket.CloseNow())
	}
	c.entriesExpireWithin(300, "--dport 443")
}

// vanishedClient never responds to the proxy's FIN with its own FIN, like a phone that has left its network.
func (c *cluster) vanishedClient() {
	c.openSockets()
	labtest.Eventually(c, 10*time.Second, "keepalives, which refresh the entries of idle clients", func() error {
		sockets := c.sh("nsenter -t %d -n ss -Htno state established sport 443", c.proxyPid(c.entry()))
		if !strings.Contains(sockets, "keepalive") {
			return errors.New(sockets)
		}
		return nil
	})
	conn, err := net.Dial("tcp", netip.AddrPortFrom(c.entry().Address, 80).String())
	c.must(err)
	defer conn.Close()
	c.must(conn.SetDeadline(time.Now().Add(labtest.Within(time.Minute))))
	_, writeErr := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n", localName)
	_, err = io.ReadAll(conn)
	c.must(writeErr, err)
	c.entriesExpireWithin(600, fmt.Sprint("--dport 80 --sport ", conn.LocalAddr().(*net.TCPAddr).Port))
}

func (c *cluster) entriesExpireWithin(seconds int, filter string) {
	labtest.Eventually(c, 10*time.Second, "short conntrack timeouts", func() error {
		left := c.sh(`all=$(conntrack -L -p tcp %s 2>&1); echo "$all" | awk '$3 + 0 > %d'`, filter, seconds)
		if left != "" {
			return errors.New(left)
		}
		return nil
	})
}
