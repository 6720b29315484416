//go:build lab

package e2e

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// lanClient is a client in the LAN's namespace whose address is not in the LAN's subnet.
type lanClient struct {
	w    *world
	addr netip.Addr
}

// ipOn runs the command ip on a host.
func (w *world) ipOn(h lab.Host, format string, args ...any) {
	w.Helper()
	command := strings.Fields("ip " + fmt.Sprintf(format, args...))
	if out, err := h.Command(w.Context(), command...).CombinedOutput(); err != nil {
		w.Fatalf("%s on %s: %v: %s", command, h.Name, err, out)
	}
}

// lan returns the LAN's namespace as a host.
func (w *world) lan() lab.Host {
	h := w.host(1)
	return lab.Host{Name: "lan", Namespace: strings.TrimSuffix(h.Namespace, h.Name) + "lan"}
}

// expectReplies checks that a published port of the host replies over TCP and UDP, often enough to reach every task.
// It returns whether every task saw the client's own address.
func (c lanClient) expectReplies(h lab.Host, port int) (sourceKept bool) {
	c.w.Helper()
	sourceKept = true
	ask := func(proto string) error {
		ctx, cancel := context.WithTimeout(c.w.Context(), labtest.Within(askTimeout))
		defer cancel()
		conn, err := netns.Dial(ctx, "/run/netns/"+c.w.lan().Namespace, proto, target(h, port))
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		caller := newCaller(conn, proto)
		for range 3 { // eBPF programs may take over after the first exchange
			r, err := caller.ask()
			if err != nil {
				return err
			}
			sourceKept = sourceKept && strings.HasPrefix(r["client"], c.addr.String()+":")
		}
		return nil
	}
	for _, proto := range []string{"tcp", "udp"} {
		for range 6 {
			if err := ask(proto); err != nil {
				c.w.Fatalf("client %s, %s to %s: %v", c.addr, proto, h.Name, err)
			}
		}
	}
	return sourceKept
}

// withClient runs a check with a client that has the address, and to which the host has a route.
func (w *world) withClient(h lab.Host, addr netip.Addr, check func(lanClient)) {
	w.Helper()
	w.ipOn(w.lan(), "addr add %s peer %s dev br0", addr, h.Address)
	w.ipOn(h, "route add %s dev eth0", addr)
	check(lanClient{w, addr})
	w.ipOn(h, "route del %s dev eth0", addr)
	w.ipOn(w.lan(), "addr del %s peer %s dev br0", addr, h.Address)
}

// alsoOnHost publishes one more port in host mode, for TCP and UDP.
func alsoOnHost(port uint32) option {
	return func(s *swarm.ServiceSpec) {
		for _, protocol := range []network.IPProtocol{network.TCP, network.UDP} {
			s.EndpointSpec.Ports = append(s.EndpointSpec.Ports, swarm.PortConfig{
				Protocol: protocol, TargetPort: 80, PublishedPort: port, PublishMode: swarm.PortConfigPublishModeHost})
		}
	}
}

// clientsInTaskSubnets checks that published ports serve clients whose addresses are in a subnet of the task, even the
// task's own address, and that the node reports its route to them. Other services still see the client's address.
func clientsInTaskSubnets(w *world) {
	const port, otherPort, hostPort = 8291, 8293, 8294
	task := w.start("colliding", 1, published(port, network.TCP), also(80, port, network.UDP),
		alsoOnHost(hostPort), attached(w.network("colliding")), on("h1"))[0]
	w.web("not-colliding", otherPort)
	for _, a := range task.NetworksAttachments {
		unused := a.Addresses[0].Masked().Addr().As4()
		unused[3] = 250
		for _, h := range []lab.Host{w.host(1), w.host(2)} { // the second host does not receive the task's network
			w.withClient(h, a.Addresses[0].Addr(), func(c lanClient) {
				c.expectReplies(h, port)
				if h.Name == "h1" {
					c.expectReplies(h, hostPort)
				}
			})
			w.withClient(h, netip.AddrFrom4(unused), func(c lanClient) {
				c.expectReplies(h, port)
				if a.Network.Spec.Ingress {
					w.expectMessage(h, "of network ingress overlaps "+c.addr.String()+"/32 on interface eth0")
				} else if !c.expectReplies(h, otherPort) {
					w.Errorf("through %s, a service outside the subnet did not see the address %s", h.Name, c.addr)
				}
			})
		}
	}
	w.undrifted()
}

// expectMessage waits until the cluster's overview has a message of the host.
func (w *world) expectMessage(h lab.Host, text string) {
	w.Helper()
	w.eventually(20*time.Second, h.Name+" reports "+text, func() error {
		var overview any
		if err := w.api.Call(w.Context(), "GET", "/shoal/overview", nil, &overview); err != nil {
			return err
		}
		if got := fmt.Sprint(overview); !strings.Contains(got, text) {
			return fmt.Errorf("the overview is %s", got)
		}
		return nil
	})
}

// lanInGatewaySubnet checks that a host whose LAN is 172.18.0.0/16 stays reachable when it runs a task. The address
// arrives after the daemon has started. The host keeps its new gateway subnet, so this test must run last.
func lanInGatewaySubnet(w *world) {
	const port = 8292
	h, client := w.host(3), netip.MustParseAddr("172.18.0.2")
	w.ipOn(h, "addr add 172.18.0.11/16 dev eth0")
	w.ipOn(w.lan(), "addr add %s/16 dev br0", client)
	w.web("lan", port)
	h.Address = netip.MustParseAddr("172.18.0.11")
	lanClient{w, client}.expectReplies(h, port)
	w.undrifted()
}
