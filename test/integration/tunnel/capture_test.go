//go:build lab

package tunnel

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	ebpflink "github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/overlay/netns"
	"shoal/test/framework/crashpoint"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// closingPackets is the number of packets that may close a join's connection after the command has returned.
const closingPackets = 8

// wire is the state of a lab's captures.
type wire struct {
	ordinary []lab.Host
	captures map[lab.Host]*lab.Capture
	// joins contains the number of packets that each connection of a join may still send.
	joins map[lab.Flow]int
}

func newWire(t *testing.T, l *lab.Lab, ordinary int) *wire {
	w := &wire{ordinary: l.Hosts()[:ordinary], captures: map[lab.Host]*lab.Capture{}, joins: map[lab.Flow]int{}}
	for _, h := range l.Hosts() {
		capture, err := l.Capture(h)
		if err != nil {
			t.Fatal(err)
		}
		w.captures[h] = capture
	}
	t.Cleanup(w.closeCaptures)
	return w
}

func (w *wire) closeCaptures() {
	for h, capture := range w.captures {
		capture.Close()
		delete(w.captures, h)
	}
}

// leaks describes the cluster's packets outside WireGuard since the previous call.
func (c *cluster) leaks(joining bool) string {
	var found []string
	for h, capture := range c.captures {
		flows, err := capture.Flows()
		c.must(err)
		for f, packets := range flows {
			inner := slices.ContainsFunc([]netip.Addr{f.From.Addr(), f.To.Addr()}, api.DefaultTunnelSubnet.Contains)
			switch {
			case !inner && c.allowed(h, f):
			case !inner && joining && f.Protocol == unix.IPPROTO_TCP && (f.From.Port() == 2377 || f.To.Port() == 2377):
				c.joins[f] = closingPackets
			case c.joins[f] >= packets:
				c.joins[f] -= packets
			default:
				found = append(found, fmt.Sprintf("%s: %s > %s, protocol %d, %d packets", h.Name, f.From, f.To,
					f.Protocol, packets))
			}
		}
	}
	slices.Sort(found)
	return strings.Join(found, "\n")
}

// allowed reports whether a host may send a flow without tunnel addresses at any time.
func (c *cluster) allowed(h lab.Host, f lab.Flow) bool {
	to := f.To.Addr()
	switch {
	case f.WireGuard && f.From.Port() == api.NodeTunnelPort:
		return true
	case f.Protocol == unix.IPPROTO_ICMP || f.Protocol == unix.IPPROTO_ICMPV6 || to.IsLinkLocalMulticast():
		return true // errors for a closed WireGuard port, and neighbor discovery
	case f.To.Port() == 53:
		return true // lookups of the image's registry, which the lab's gateway rejects
	case to == c.lab.Outside():
		return h.NAT == lab.Public || h.NAT == lab.OneToOne // a home must reply through the entry point
	}
	return slices.Contains(c.ordinary, h) &&
		slices.ContainsFunc(c.ordinary, func(peer lab.Host) bool { return to == peer.Address || to == peer.Public })
}

func (c *cluster) checkCapture(joining bool) {
	c.Helper()
	if leaks := c.leaks(joining); leaks != "" {
		c.Errorf("packets outside WireGuard:\n%s", leaks)
	}
}

// emit sends one datagram from a namespace, and reports whether the kernel accepted it. from may be the zero value.
func emit(namespace string, from, to netip.Addr) bool {
	return netns.Do(namespace, func() error {
		conn, err := net.DialUDP("udp4", &net.UDPAddr{IP: from.AsSlice()}, &net.UDPAddr{IP: to.AsSlice(), Port: 80})
		if err != nil {
			return err
		}
		_, err = conn.Write([]byte("secret"))
		return errors.Join(err, conn.Close())
	}) == nil
}

// emitFrom sends a datagram from the tasks of some hosts to all tasks.
func emitFrom(tasks map[string]task, hosts ...lab.Host) {
	for _, h := range hosts {
		for _, to := range tasks {
			emit(tasks[h.Name].namespace, netip.Addr{}, to.addr)
		}
	}
}

// detachTaskPrograms moves the tasks' frames to the VXLAN device, which follows the host's routes, unlike eBPF.
func (c *cluster) detachTaskPrograms(hosts ...lab.Host) {
	for _, h := range hosts {
		pins, err := filepath.Glob(filepath.Join(h.Dir, "exec", "fastpath", "*", "from_task_*"))
		c.must(err)
		for _, pin := range pins {
			l, err := ebpflink.LoadPinnedLink(pin, nil)
			c.must(err)
			c.must(l.Detach(), l.Close())
		}
		if len(pins) == 0 { // before Linux 6.6, the eBPF programs are tc filters
			c.sh(h, `for ns in `+h.Dir+`/exec/netns/net-*; do
				nsenter --net=$ns tc qdisc show | awk '$2 == "clsact" && $5 ~ /^sv/ {print "qdisc del dev", $5, $2}' |
					nsenter --net=$ns tc -batch -
			done`)
		}
	}
}

// survivesDamage damages the tunnel of an ordinary node and of a tunnel node while their daemons are down.
func (c *cluster) survivesDamage(ordinary, tunneled lab.Host) {
	const (
		link  = "ip link del shoal_tun; "
		rules = "ip rule del table 7949; while ip rule del table 7949; do :; done; "
		flush = "nft flush ruleset; "
	)
	for _, damage := range []string{link + flush, rules, flush, rules + flush} {
		tasks := c.tasks()
		// Traffic already flows while the nodes still change relays, and only their daemons can finish such a change.
		c.awaitPath(ordinary, tunneled, direct)
		c.must(c.lab.KillDaemon(c.Context(), ordinary), c.lab.KillDaemon(c.Context(), tunneled))
		c.eventually("traffic without the daemons", c.reaches(ordinary, tunneled, tasks))
		c.sh(ordinary, damage)
		c.sh(tunneled, damage)
		emitFrom(tasks, ordinary, tunneled)
		c.detachTaskPrograms(ordinary, tunneled)
		emitFrom(tasks, ordinary, tunneled)
		c.must(c.lab.Heal(c.Context()))
		c.allPairs()
		leaks := c.leaks(false)
		// Without both protections, packets must leak. This case proves that the other cases can fail.
		if damage == rules+flush {
			if !strings.Contains(leaks, ":4789,") || !strings.Contains(leaks, ordinary.Name) ||
				!strings.Contains(leaks, tunneled.Name) {
				c.Errorf("the capture missed the VXLAN packets of unprotected nodes:\n%s", leaks)
			}
		} else if leaks != "" {
			c.Errorf("packets outside WireGuard after %q:\n%s", damage, leaks)
		}
	}
}

// tunnelAddrs returns the addresses of a host's tunnel interface, and whether the interface exists.
func tunnelAddrs(h lab.Host) (addrs []netip.Addr, exists bool) {
	err := netns.Do(h.NamespacePath(), func() error {
		link, err := net.InterfaceByName(api.NodeTunnelLink)
		if err != nil {
			return err
		}
		list, err := link.Addrs()
		for _, a := range list {
			addrs = append(addrs, netip.MustParsePrefix(a.String()).Addr())
		}
		return err
	})
	return addrs, err == nil
}

// traced calls visit at each crash point of a host's daemon while run runs, and then restarts the daemon.
func (c *cluster) traced(h lab.Host, visit func() (kill bool), run func()) {
	pid, _ := c.lab.DaemonPid(h)
	attached, ended := make(chan error), make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		attached <- crashpoint.Attach(pid)
		_, err := crashpoint.Follow(pid, visit)
		ended <- err
	}()
	c.must(<-attached)
	run()
	c.restartDetached(h)
	c.must(<-ended)
}

// restartDetached replaces a host's daemon with one that is not a child of the test, as crashpoint.Attach requires.
func (c *cluster) restartDetached(h lab.Host) {
	if err := c.lab.KillDaemon(c.Context(), h); err != nil {
		if _, runs := c.lab.DaemonPid(h); runs {
			c.Fatal(err)
		}
	}
	_, err := output(exec.CommandContext(c.Context(), labtest.Program(c, "labctl"), "-dir", h.Dir+"/..", "heal"))
	c.must(err)
}

// sendsAtCrashPoints lets a tunnel node leave and join again. It pauses the daemon at every crash point, and sends
// packets from its task and from its tunnel addresses through the state that a crash would leave in the kernel.
func (c *cluster) sendsAtCrashPoints(h lab.Host) {
	tasks, points, sent := c.tasks(), 0, 0
	c.restartDetached(h)
	c.traced(h, func() bool {
		points++
		emitFrom(tasks, h)
		addrs, _ := tunnelAddrs(h)
		for _, addr := range addrs {
			if emit(h.NamespacePath(), addr, c.h[1].Public) {
				sent++
			}
		}
		return false
	}, func() {
		c.leave(h)
		c.join(h)
		c.tasks()
	})
	c.Logf("%d crash points, %d packets from tunnel addresses", points, sent)
	if sent == 0 {
		c.Error("no packet was sent at any crash point")
	}
	c.allPairs()
}

// recoversFromKills kills a tunnel node's daemon in a leave and in a join, when its interface disappears or appears.
func (c *cluster) recoversFromKills(h lab.Host) {
	c.restartDetached(h)
	for _, args := range []string{"swarm leave", c.joinArgs() + "--tunnel " + c.h[1].Public.String()} {
		_, before := tunnelAddrs(h)
		closePort := c.openJoinPort(c.h[1])
		c.traced(h, func() bool {
			_, exists := tunnelAddrs(h)
			return exists != before
		}, func() {
			if _, err := c.try(h, args); err == nil {
				c.Errorf("the daemon was not killed during netctl %s", args)
			}
		})
		closePort()
		c.leave(h)
	}
	c.join(h)
	c.allPairs()
}

// leave removes a tunnel node from the cluster, and checks that nothing of its tunnel remains.
func (c *cluster) leave(h lab.Host) {
	c.Helper()
	if out, err := c.try(h, "swarm leave"); !strings.Contains(out, "not part of a swarm") {
		c.must(err)
	}
	for id := range strings.FieldsSeq(c.netctl(c.h[1], "node ls -q --filter name="+h.Name)) {
		c.netctl(c.h[1], "node rm --force "+id)
	}
	c.eventually("the tunnel is removed", func() error {
		_, err := output(h.Command(c.Context(), "sh", "-c",
			"! { ip link; ip rule; ip route show table all; nft list tables; } | grep -E 'shoal_tun| 7949'"))
		return err
	})
}
