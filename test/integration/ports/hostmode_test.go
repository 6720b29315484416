//go:build lab

package ports

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
)

// publishOnHost makes a task of this node have a port in host mode, for TCP and UDP, until the test ends.
func (n node) publishOnHost(name string, port uint16) {
	n.Helper()
	task := n.task(name)
	for _, protocol := range []network.IPProtocol{network.TCP, network.UDP} {
		task.Ports = append(task.Ports, swarm.PortConfig{Protocol: protocol, TargetPort: servedPort,
			PublishedPort: uint32(port), PublishMode: swarm.PortConfigPublishModeHost})
	}
	n.must(n.syncer.Adopt(task))
	n.syncer.SetLive(name, true)
	n.sync()
	n.Cleanup(func() { n.must(n.syncer.Adopt(n.task(name))); n.sync() })
}

// hostMode: a port in host mode has the same way as one of the routing mesh, with one entry in connection tracking.
func hostMode(n node, six bool) {
	const port = 8095
	n.publishOnHost("near", port)
	packets, began := n.watch(port), time.Now()
	for _, protocol := range protocols {
		from := netip.AddrPortFrom(newClient(six).Addr(), 2000)
		if got := n.ask(protocol, from, at(six, port)); got != (answer{"near", from}) {
			n.Errorf("%s from %s: %v answers", protocol, from, got)
		}
		n.eventually("the host tracks the connection, and its end", func() error {
			if flows := n.flowsFrom("", from.Addr()); len(flows) != 1 || flows[0].Ended != (protocol == "tcp") {
				return fmt.Errorf("%+v", flows)
			}
			return nil
		})
	}
	n.echo(n.open("tcp", newClient(six), at(six, port)), 1<<18)
	if seen, may := packets(), int(time.Since(began)/(2*time.Second)); seen > may {
		n.Errorf("the packet filter saw %d packets", seen)
	}
	for _, from := range []string{"", n.space("near"), n.space("beside"), n.space("far")} {
		if a, err := askOnce(from, "tcp", netip.AddrPort{}, at(six, port), patient()); err != nil {
			n.Errorf("namespace %q asks: %v, %v", from, a, err)
		}
	}
	hostModeHandOver(n, six, port)

	flow := n.open("udp", newClient(six), at(six, port))
	n.say(flow, "?")
	n.syncer.SetLive("near", false)
	n.publishOnHost("beside", port)
	if a := n.say(flow, "?"); a.task != "beside" {
		n.Errorf("the port has gone to another task, and %s answers", a.task)
	}
	n.syncer.SetLive("beside", false)
	n.sync()
	a, err := askOnce(n.lan, "tcp", newClient(six), at(six, port), patient())
	if !errors.Is(err, syscall.ECONNREFUSED) {
		n.Errorf("without a task: %v, %v", a, err)
	}
}

// hostModeHandOver: rules for bridges hold too, and a connection that the programs have opened goes on with them.
func hostModeHandOver(n node, six bool, port uint16) {
	c := n.open("tcp", newClient(six), at(six, port))
	n.say(c, "wait")
	n.changeRules("%s", nftChain("bridge", "filter hook output priority 0", "udp dport 80 drop; tcp dport 80 log"))
	n.speak <- struct{}{}
	_, err := c.hear()
	n.must(err)
	if a, err := askOnce(n.lan, "udp", newClient(six), at(six, port), brief()); err == nil {
		n.Errorf("%v answers in spite of a rule for bridges", a)
	}
	if said := strings.Join(n.syncer.Touched().Ports, "\n"); !strings.Contains(said, "table bridge x") {
		n.Errorf("the rule is not named: %q", said)
	}
	n.changeRules("nft delete table bridge x")
	packets := n.watch(port)
	for range 10 {
		n.say(c, "?")
	}
	if seen := packets(); seen >= 10 {
		n.Errorf("the programs do not take the connection back: the packet filter saw %d packets", seen)
	}
}
