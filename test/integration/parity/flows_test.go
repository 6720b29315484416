//go:build lab

package parity

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/trace"
	"shoal/node/diag"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

const proxiedName = "remote.test"

// flow is one path with one protocol and address family.
type flow struct {
	path, protocol string
	// from is the client's task, or one of the constants below.
	from string
	to   netip.AddrPort
	// source is the address that the server must see. It is invalid if any address is correct.
	source netip.Addr
}

// The clients that are not tasks. The router is a machine on the hosts' LAN.
const fromClient, fromRouter, fromHost = "", "(router)", "(host)"

func (f flow) String() string {
	return f.path + "/" + f.protocol + map[bool]string{true: "4", false: "6"}[f.to.Addr().Is4()]
}

// add adds a flow for each address and protocol. sources is nil, or contains the source for each address.
func (c *cluster) add(path, from string, sources, addrs []netip.Addr, port uint16, protocols ...string) {
	for i, a := range addrs {
		for _, p := range protocols {
			f := flow{path: path, protocol: p, from: from, to: netip.AddrPortFrom(a, port)}
			if sources != nil {
				f.source = sources[i]
			}
			c.flows = append(c.flows, f)
		}
	}
}

func (c *cluster) addFlows(t *testing.T) {
	add := func(path, from string, addrs []netip.Addr, port uint16, protocols ...string) {
		c.add(path, from, nil, addrs, port, protocols...)
	}
	host := lab.ClientLinkAddrs(1)
	add("mesh-remote", "", host, 8001, "tcp", "udp")
	add("mesh-local", "", host, 8002, "tcp", "udp")
	add("host-mode", "", host, 8003, "tcp", "udp")
	add("mesh-untracked", "", host, 8004, "tcp")
	add("mesh-bound", "", host, 8005, "udp")
	add("proxy", "", host, 80, "tcp")
	add("outbound", "local", lab.ClientAddrs(), serverPort, "tcp", "udp")
	add("vip", "local", c.remoteVIPs(t), serverPort, "tcp", "udp")
}

// remoteVIPs returns the IPv4 and the IPv6 virtual IP of the service remote.
func (c *cluster) remoteVIPs(t *testing.T) []netip.Addr {
	var remote swarm.Service
	must(t, c.host.Call(t.Context(), http.MethodGet, "/services/remote", nil, &remote))
	var vips []netip.Addr
	for _, a := range c.tasks["local"].NetworksAttachments {
		for _, v := range remote.Endpoint.VirtualIPs {
			if v.NetworkID == a.Network.ID && !a.Network.Spec.Ingress {
				vips = append(vips, v.Addr.Addr())
			}
		}
	}
	if len(vips) != 2 {
		t.Fatalf("the virtual IPs are %v, want one of each family", vips)
	}
	slices.SortFunc(vips, netip.Addr.Compare)
	return vips
}

// connection sends HTTP requests or datagrams.
type connection struct {
	net.Conn
	reader *bufio.Reader
	// first identifies the first request.
	first string
}

// client returns the namespace of a flow's client, and its name for netctl trace.
func (c *cluster) client(f flow) (namespace, name string) {
	family := map[bool]int{false: 1}[f.to.Addr().Is4()]
	switch f.from {
	case fromClient:
		return c.RoutedClient().NamespacePath(), lab.ClientAddrs()[family].String()
	case fromRouter:
		return c.Router().NamespacePath(), lab.ClientLinkAddrs(lab.RouterNumber)[family].String()
	case fromHost:
		return c.host.NamespacePath(), "host"
	}
	return c.namespace(f.from), c.tasks[f.from].ID
}

func (c *cluster) dial(ctx context.Context, f flow, timeout time.Duration) (*connection, error) {
	namespace, _ := c.client(f)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := netns.Dial(ctx, namespace, f.protocol, f.to.String())
	if err != nil {
		return nil, err
	}
	return &connection{Conn: conn, reader: bufio.NewReader(conn)}, nil
}

func (c *connection) isTCP() bool { return c.LocalAddr().Network() == "tcp" }

// send sends a request, and returns its ID.
func (c *connection) send(path string, timeout time.Duration) (id string, err error) {
	id = rand.Text()
	if c.first == "" {
		c.first = id
	}
	text := id
	if c.isTCP() {
		text = "GET " + path + "?" + id + " HTTP/1.1\r\nHost: " + proxiedName + "\r\n\r\n"
	}
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return id, err
	}
	_, err = c.Write([]byte(text))
	return id, err
}

// receive ignores duplicates of earlier datagrams.
func (c *connection) receive(id string, timeout time.Duration) error {
	if err := c.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	for buffer := make([]byte, 2048); !c.isTCP(); {
		if n, err := c.Read(buffer); err != nil || string(buffer[:n]) == id {
			return err
		}
	}
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return err
	} else if response.StatusCode != http.StatusOK {
		return fmt.Errorf("the status is %s", response.Status)
	}
	return response.Body.Close()
}

func (c *connection) exchange(times int, timeout time.Duration) error {
	for range times {
		id, err := c.send("/", timeout)
		if err == nil {
			err = c.receive(id, timeout)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// traced returns whether netctl trace delivers a flow's first packet, and whether it says that it may be wrong.
func (c *cluster) traced(ctx context.Context, f flow) (delivered, unsure bool, err error) {
	_, from := c.client(f)
	q := url.Values{"from": {from}, "to": {f.to.String()}, "protocol": {f.protocol}}
	var r diag.Route
	err = c.host.Call(ctx, http.MethodGet, "/shoal/trace?"+q.Encode(), nil, &r)
	doubts := slices.Clone(r.Notes)
	for _, p := range r.Paths {
		delivered = delivered || p.Verdict == trace.Delivered || p.Verdict == trace.LeftCluster
		for _, h := range p.Hops {
			doubts = append(doubts, h.Result)
		}
	}
	return delivered, strings.Contains(strings.Join(doubts, "\n"), "the trace cannot evaluate"), err
}
