//go:build lab

package addresses

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os/exec"
	"path/filepath"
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
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

var (
	hubAddrs = lab.ClientLinkAddrs(220)
	// The laptop is a machine on the LAN.
	laptop, laptopAddrs = lab.Host{Name: "laptop", Namespace: "lan-laptop"}, lab.ClientLinkAddrs(221)
	lanSwitch           = lab.Host{Name: "switch", Namespace: "lan-switch"}
)

func (c *cluster) createLAN(driver string) {
	router := lab.ClientLinkAddrs(lab.RouterNumber)
	c.createNetwork("lan", driver,
		network.IPAMConfig{Subnet: netip.PrefixFrom(router[0], 24).Masked(), Gateway: router[0],
			IPRange: netip.PrefixFrom(lab.ClientLinkAddrs(224)[0], 28)},
		network.IPAMConfig{Subnet: netip.PrefixFrom(router[1], 64).Masked(), Gateway: router[1],
			IPRange: netip.PrefixFrom(lab.ClientLinkAddrs(224)[1], 124)})
}

func (c *cluster) addLaptop() {
	c.must(netns.Create(laptop.NamespacePath()))
	c.Cleanup(func() { c.must(netns.Delete(laptop.NamespacePath())) })
	c.run(lanSwitch, "ip link add laptop up master br0 type veth peer name eth0 netns "+laptop.Namespace)
	c.run(laptop, fmt.Sprintf("ip addr add %s/24 dev eth0", laptopAddrs[0]))
	c.run(laptop, "ip link set eth0 up")
	c.run(laptop, "ip route add 224.0.0.0/4 dev eth0")
}

// multicastLookup sends one mDNS query from the laptop. The response comes from another address than the group.
func (c *cluster) multicastLookup(name string) (text string, err error) {
	err = netns.Do(laptop.NamespacePath(), func() error {
		conn, err := net.ListenPacket("udp4", ":0")
		if err != nil {
			return err
		}
		defer conn.Close()
		raw, err := new(dns.Msg).SetQuestion(name, dns.TypeA).Pack()
		if err == nil {
			_, err = conn.WriteTo(raw, &net.UDPAddr{IP: net.IPv4(224, 0, 0, 251), Port: 5353})
		}
		if err := errors.Join(err, conn.SetDeadline(time.Now().Add(labtest.Within(attemptTimeout/2)))); err != nil {
			return err
		}
		raw = make([]byte, 1500)
		n, _, err := conn.ReadFrom(raw)
		var reply dns.Msg
		err = errors.Join(err, reply.Unpack(raw[:n]))
		text = reply.String()
		return err
	})
	return text, err
}

// laptopIsServed waits until DNS, DHCP and mDNS work. The DNS response names the task's node.
func (c *cluster) laptopIsServed(from lab.Host) {
	c.Helper()
	contains := func(want string) func(string, error) error {
		return func(got string, err error) error {
			if err == nil && !strings.Contains(got, want) {
				return fmt.Errorf("the response lacks %q: %s", want, got)
			}
			return err
		}
	}
	c.eventually("DNS", func() error {
		return contains(`"` + from.Name + `"`)(
			c.lookup(laptop.NamespacePath(), netip.AddrPortFrom(hubAddrs[0], 53), "node.", dns.TypeTXT))
	})
	c.eventually("DHCP", func() error {
		out, err := laptop.Command(c.Context(), strings.Fields("busybox udhcpc -nqf -t 1 -T 1 -s /bin/true")...).
			CombinedOutput()
		return contains("obtained from "+hubAddrs[0].String())(string(out), err)
	})
	c.eventually("mDNS", func() error { return contains(hubAddrs[0].String())(c.multicastLookup("hub.local.")) })
}

// hub is dnsmasq and Avahi. NET_ADMIN, which a DHCP server needs, makes the task manage its own namespace.
func hub(s *swarm.ServiceSpec) {
	c := s.TaskTemplate.ContainerSpec
	c.Image, c.CapabilityAdd, c.Env = "shoal/lan:latest", []string{"NET_ADMIN"}, []string{"NODE={{.Node.Hostname}}"}
	c.Command = []string{"sh", "-c", fmt.Sprintf("exec serve --txt-record=node,$NODE --dhcp-range=%s,%s",
		lab.ClientLinkAddrs(240)[0], lab.ClientLinkAddrs(250)[0])}
}

// askAllTheTime broadcasts ARP requests, so that every machine with the hub's address keeps sending.
func (c *cluster) askAllTheTime() (stop func()) {
	cmd := laptop.Command(c.Context(), "sh", "-c",
		fmt.Sprintf("while :; do busybox arping -q -b -f -c 1 -w 1 -I eth0 %s; sleep 0.1; done", hubAddrs[0]))
	c.must(cmd.Start())
	return func() {
		c.must(cmd.Process.Kill())
		_ = cmd.Wait() // it was killed
	}
}

// survives moves the hub by a failure, and ends that failure. It fails the test if the old task sends after the new
// task has begun, even on a disconnected port.
func (c *cluster) survives(old swarm.Task, fail, heal func(lab.Host)) (task swarm.Task) {
	from := c.hostOf(old)
	stop := c.capture(lanSwitch.NamespacePath(), func(p packet) bool {
		return slices.Contains(hubAddrs, p.from) && strings.HasPrefix(p.link, "h")
	})
	defer c.askAllTheTime()()
	c.laptopIsServed(from)
	failed := time.Now()
	fail(from)
	task = c.running("hub", 1, &old)[0]
	to := c.hostOf(task)
	c.laptopIsServed(to)
	served := time.Now()
	heal(from)
	c.eventually("the end of the old task", func() error {
		var t swarm.Task
		err := c.lab.Call(c.Context(), http.MethodGet, "/tasks/"+old.ID, nil, &t)
		if err == nil && t.Status.State == swarm.TaskStateRunning {
			return errors.New("it still runs")
		}
		return err
	})
	c.laptopIsServed(to)
	packets := stop()
	first := slices.IndexFunc(packets, func(p packet) bool { return p.link == to.Name })
	if first <= 0 || slices.ContainsFunc(packets[first:], func(p packet) bool { return p.link != to.Name }) {
		c.Fatalf("%s must send before %s, and never after it: %v", from.Name, to.Name, packets)
	}
	c.Logf("the new task took the address %s after the failure, and the laptop was served %s later",
		packets[first].at.Sub(failed).Round(time.Millisecond), served.Sub(packets[first].at).Round(time.Millisecond))
	return task
}

func TestServiceOnLAN(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "lan", 163)
	for _, h := range c.lab.Hosts() {
		c.must(h.LoadImage(t.Context(), filepath.Join(labtest.Cache(t), "stacks", "lan.tar")))
	}
	c.addLaptop()
	c.createLAN("macvlan")
	c.step("nodes and tasks reach the service", (*cluster).reachesLANService)
	c.step("another machine has the address", (*cluster).waitsForItsAddress)
	task := c.create("hub", 1, hub, lab.Attached("lan"), lab.On("h3"),
		labeled(labels.Address, fmt.Sprintf("%s,%s", hubAddrs[0], hubAddrs[1])))[0]
	c.update("hub", func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement.Constraints = []string{"node.hostname!=h1"} })
	healAll := func(lab.Host) { c.must(c.lab.Heal(t.Context())) }
	loseManagers := func(h lab.Host) {
		c.must(c.lab.LANCommand(t.Context(), "ip", "link", "set", h.Name, "down").Run())
	}
	partition := func(h lab.Host) { // the LAN interface keeps its carrier
		loseManagers(h)
		c.must(c.lab.PartitionClientLink(t.Context(), h))
	}
	reconnect := func(h lab.Host) { // the LAN returns first, before the node can learn of the replacement
		c.must(c.lab.HealClientLink(t.Context(), h))
		c.run(laptop, fmt.Sprintf("busybox arping -b -c 2 -I eth0 %s", hubAddrs[0]))
		healAll(h)
	}
	c.step("drain", func(c *cluster) {
		set := func(a swarm.NodeAvailability) func(lab.Host) {
			return func(h lab.Host) { c.must(failover.SetAvailability(c.Context(), c.lab, h, a)) }
		}
		task = c.survives(task, set(swarm.NodeAvailabilityDrain), set(swarm.NodeAvailabilityActive))
	})
	c.step("power cut", func(c *cluster) {
		task = c.survives(task, func(h lab.Host) {
			// The lab keeps the kernel's state, in which the task's interface would keep responding.
			namespace := filepath.Join(h.Dir, "exec", "netns", "task-"+task.ID)
			c.must(c.lab.PowerCut(c.Context(), h), netns.Delete(namespace))
		}, healAll)
	})
	c.step("partition", func(c *cluster) { task = c.survives(task, partition, reconnect) })
	c.step("partition while the daemon is down", func(c *cluster) {
		task = c.survives(task, func(h lab.Host) {
			c.must(c.lab.KillDaemon(c.Context(), h))
			partition(h)
		}, reconnect)
	})
	c.step("the node loses only the managers", func(c *cluster) {
		c.statusNames("!already in use")
		task = c.survives(task, func(h lab.Host) {
			loseManagers(h)
			c.statusNames("uses " + hubAddrs[0].String())
			c.laptopIsServed(h)
			healAll(h)
		}, healAll)
	})
}

func TestServiceOnIPvlan(t *testing.T) {
	// Not parallel, because it uses the lab of TestServiceOnLAN.
	need.Feature(t, "ipvlan", exec.CommandContext(t.Context(), "unshare", "-n", "sh", "-c",
		"ip link add parent0 type veth && ip link add child0 link parent0 type ipvlan").Run())
	c := newCluster(t, "lan", 163)
	c.addLaptop()
	c.createLAN("ipvlan")
	c.step("nodes and tasks reach the service", (*cluster).reachesLANService)
	c.step("another machine has the address", (*cluster).waitsForItsAddress)
}

// reachesLANService checks a service without a static address that is also on an overlay network.
func (c *cluster) reachesLANService() {
	c.createNetwork("back", "overlay")
	peer := c.create("peer", 1, lab.Attached("back"), lab.On("h4"))[0]
	web := c.create("web", 1, lab.Attached("lan"), lab.Attached("back"), lab.On("h4"),
		lab.Published(8080, network.TCP))[0]
	addrs := web.NetworksAttachments[1].Addresses
	reachable := func() {
		for _, p := range addrs {
			for _, from := range []string{c.h4.NamespacePath(), c.h3.NamespacePath(), namespaceOf(peer),
				c.lab.RoutedClient().NamespacePath()} {
				c.expect(from, p.Addr(), c.reply(web))
			}
		}
		c.expect(namespaceOf(peer), web.NetworksAttachments[2].Addresses[0].Addr(), c.reply(web))
		for _, from := range []string{c.lab.RoutedClient().NamespacePath(), namespaceOf(web)} {
			c.eventually("the published port", func() error {
				conn, err := c.dial(from, "tcp", netip.AddrPortFrom(lab.ClientLinkAddrs(4)[0], 8080))
				if err != nil {
					return err
				}
				return conn.Close()
			})
		}
	}
	reachable()
	c.update("web", lab.On("h3"))
	web = c.running("web", 1, &web)[0]
	reachable()
	c.remove("web")
}

func (c *cluster) waitsForItsAddress() {
	addr := lab.ClientLinkAddrs(222)[0]
	c.run(laptop, fmt.Sprintf("ip addr add %s/24 dev eth0", addr))
	c.run(lanSwitch, "ip link set h2 down")
	c.must(c.lab.Call(c.Context(), http.MethodPost, "/services/create",
		lab.Service("late", 1, lab.Attached("lan"), lab.On("h2"), labeled(labels.Address, addr.String())), nil))
	c.statusNames("the parent interface eth1 of network lan is down")
	c.run(lanSwitch, "ip link set h2 up")
	c.statusNames("uses " + addr.String())
	c.run(laptop, fmt.Sprintf("ip addr del %s/24 dev eth0", addr))
	c.expect(c.lab.Router().NamespacePath(), addr, c.reply(c.running("late", 1, nil)[0]))
	c.statusNames("!already in use")
	c.remove("late")
}
