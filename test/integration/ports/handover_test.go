//go:build lab

package ports

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"shoal/overlay/fastpath"
)

// TestLabHandOver takes the programs away from connections that they have opened, of which the kernel has seen no
// packet. Each must go on, also if the server speaks first then.
func TestLabHandOver(t *testing.T) {
	const port = 8080
	n := newNode(t)
	n.publish(all, nil, port)
	for name, event := range map[string]func(n node, open []client) (undo func()){
		"a rule is added": func(n node, _ []client) func() {
			n.changeRules("%s", nftChain("inet", forward, "ip ttl 1 log; ip6 hoplimit 1 log"))
			return func() { n.changeRules("nft delete table inet x") }
		},
		"a rule for these clients is added": func(n node, _ []client) func() {
			n.changeRules("%s", nftChain("inet", forward, "ip saddr 198.18.0.0/15 meta mark set 0; "+
				"ip6 saddr 2001:db8:1::/48 meta mark set 0"))
			return func() { n.changeRules("nft delete table inet x") }
		},
		"a policy of IPsec is added": func(n node, _ []client) func() {
			const policy = "ip xfrm policy %s dst 203.0.113.1/32 dir out"
			n.sh("", policy+" tmpl proto esp mode transport", "add")
			n.eventually("the kernel carries all", func() error { return n.leftToKernel(port) })
			return func() { n.sh("", policy, "delete") }
		},
		"the daemon stops, and its programs are detached": func(n node, _ []client) func() {
			n.stop()
			n.must(n.programs.Close())
			n.damage()
			return n.start
		},
		"the daemon is killed, and the next one has the kernel's data path": func(n node, _ []client) func() {
			n.stop()
			n.must(fastpath.Remove(n.fastPath()))
			return n.start
		},
		"the daemon is killed, and older connections lose their programs": func(n node, open []client) func() {
			n.stop()
			for _, c := range open {
				n.must(c.Conn.(*net.TCPConn).SetKeepAliveConfig(
					net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second}))
			}
			n.eventually("the kernel has seen each", func() error { return n.seen(open) })
			n.damage()
			return n.start
		},
	} {
		n.run(name, func(n node) {
			n.eventually("the programs decide", func() error { return n.decided(port) })
			var open []client
			for i := range 2 * len(all) {
				open = append(open, n.open("tcp", newClient(i%2 == 0), at(i%2 == 0, port)))
				n.say(open[i], "wait")
			}
			flow := n.open("udp", newClient(false), at(false, port))
			first := n.say(flow, "?")
			defer event(n, open)()
			for range open {
				n.speak <- struct{}{}
			}
			for _, c := range open {
				_, err := c.hear()
				n.must(err)
				n.echo(c, 1<<16)
			}
			if again := n.say(flow, "?"); again != first {
				n.Errorf("datagrams went to %v, and now to %v", first, again)
			}
		})
	}
}

// decided returns nil if the programs decide about a new connection.
func (n node) decided(port uint16) error {
	c, err := dial(n.lan, "tcp", newClient(false), at(false, port), patient())
	if err != nil {
		return err
	}
	defer c.Close()
	flows := n.flowsFrom(n.mesh(), netip.MustParseAddrPort(c.LocalAddr().String()).Addr())
	if len(flows) != 1 || !flows[0].Unseen {
		return fmt.Errorf("%w: %+v", errKernel, flows)
	}
	return nil
}

var errKernel = errors.New("the kernel decides")

// leftToKernel returns nil if the kernel decides about a new connection.
func (n node) leftToKernel(port uint16) error {
	switch err := n.decided(port); {
	case errors.Is(err, errKernel):
		return nil
	case err != nil:
		return err
	}
	return errors.New("the programs decide")
}

// seen returns nil if the kernel has seen a segment of each connection.
func (n node) seen(open []client) error {
	for _, c := range open {
		from := netip.MustParseAddrPort(c.LocalAddr().String()).Addr()
		if flows := n.flowsFrom(n.mesh(), from); len(flows) != 1 || flows[0].Unseen {
			return fmt.Errorf("%+v", flows)
		}
	}
	return nil
}

// damage empties the maps without which the programs carry nothing, as if these were detached.
func (n node) damage() {
	for _, name := range []string{"ways", "ports"} {
		pins, err := filepath.Glob(filepath.Join(n.fastPath().Dir, "*", name))
		n.must(err)
		m, err := ebpf.LoadPinnedMap(pins[0], nil)
		n.must(err)
		defer m.Close()
		for key, err := m.NextKeyBytes(nil); key != nil; key, err = m.NextKeyBytes(nil) {
			n.must(errors.Join(err, m.Delete(key)))
		}
	}
}

// TestLabLease: a rule that is added while no daemon runs holds for new connections: at once after the daemon has
// stopped, and some seconds after it was killed.
func TestLabLease(t *testing.T) {
	const port = 8080
	n := newNode(t)
	n.publish(all, nil, port)
	n.must(n.decided(port))
	n.stop()
	n.must(n.programs.Close())
	n.must(n.leftToKernel(port))
	n.start()
	packets := n.watch(port)
	n.must(n.decided(port))
	n.stop()
	n.eventually("the lease is over", func() error {
		time.Sleep(100 * time.Millisecond)
		return n.leftToKernel(port)
	})
	c := n.open("tcp", newClient(false), at(false, port))
	for range 10 {
		n.say(c, "?")
	}
	if seen := packets(); seen < 20 {
		t.Errorf("the packet filter has seen %d packets of a new connection", seen)
	}
	n.start()
}
