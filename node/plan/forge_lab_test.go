//go:build lab

package plan_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/nft"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
	"shoal/test/framework/need"
)

// forgery is two hosts with the networks "app" and "ingress". Mallory and alice are
// tasks of the first host, bob is one of the second:
//
//	h1 192.0.2.1 (mallory .11, alice .12) --- 192.0.2.2 h2 (bob .13)
type forgery struct {
	dir      string
	networks []*api.Network
	tasks    map[string]*api.Task
	hosts    map[string]*forgeHost
}

type forgeHost struct {
	in     plan.Input
	out    plan.Output
	kernel *rtnl.Kernel
	path   string
	// balancer is nft if it is nil.
	balancer lb.Driver
}

var homes = map[string]string{"mallory": "h1", "alice": "h1", "bob": "h2"}

func newForgery(t *testing.T) *forgery {
	t.Helper()
	f := &forgery{dir: t.TempDir(), tasks: map[string]*api.Task{}, hosts: map[string]*forgeHost{}}
	for i, name := range []string{"ingress", "app"} {
		n := &api.Network{VNI: uint32(4096 + i)}
		n.ID, n.Spec.Name, n.Spec.Ingress = name, name, name == "ingress"
		n.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{
			{
				Subnet: netip.MustParsePrefix(fmt.Sprintf("10.0.%d.0/24", i)),
			}, {Subnet: netip.MustParsePrefix(fmt.Sprintf("fd00:%d::/64", i))}}}
		f.networks = append(f.networks, n)
	}
	for i, name := range []string{"mallory", "alice", "bob"} {
		task := &api.Task{ServiceName: name}
		task.ID, task.ServiceID, task.NodeID, task.Slot = name, name, homes[name], 1
		for j, n := range f.networks {
			a := swarm.NetworkAttachment{Addresses: []netip.Prefix{
				netip.MustParsePrefix(
					fmt.Sprintf("10.0.%d.%d/24", j, 11+i)),
				netip.MustParsePrefix(fmt.Sprintf("fd00:%d::%d/64", j, 11+i))}}
			a.Network.ID, a.Network.Spec = n.ID, n.Spec
			task.NetworksAttachments = append(task.NetworksAttachments, a)
		}
		f.tasks[name] = task
	}
	for number, name := range []string{"h1", "h2"} {
		f.addHost(t, name, uint32(number+1))
	}
	run := func(args ...string) {
		if out, err := exec.Command(
			"nsenter", append([]string{"--net=" + f.hosts["h1"].path}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", args, err, out)
		}
	}
	run("ip", "link", "add", "up0", "type", "veth", "peer", "name", "up0", "netns", f.hosts["h2"].path)
	for name, h := range f.hosts {
		for _, args := range [][]string{{"addr", "add", h.in.Self.VTEP.String() + "/24", "dev", "up0"},
			{"link", "set", "up0", "up"}, {"link", "set", "lo", "up"}} {
			if out, err := exec.Command(
				"nsenter", append([]string{"--net=" + h.path, "ip"}, args...)...).CombinedOutput(); err != nil {
				t.Fatalf("%s: %q: %v: %s", name, args, err, out)
			}
		}
		// IP filters on bridges would truncate the marks that the test appends to its frames.
		if err := netns.Do(h.path, func() error { return filterBridged("0") }); err != nil {
			t.Fatal(err)
		}
		h.make(t)
	}
	return f
}

func filterBridged(value string) error {
	for _, family := range []string{"iptables", "ip6tables"} {
		err := os.WriteFile("/proc/sys/net/bridge/bridge-nf-call-"+family, []byte(value), 0o644)
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (f *forgery) addHost(t *testing.T, name string, number uint32) {
	t.Helper()
	h := &forgeHost{path: filepath.Join(f.dir, name)}
	spaces := filepath.Join(f.dir, name+"-netns")
	if err := errors.Join(netns.Create(h.path), os.MkdirAll(spaces, 0o700)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		left, _ := netns.Sweep(spaces, func(string) bool { return false })
		if err := netns.Delete(h.path); err != nil || len(left) == 0 {
			t.Errorf("clean up %s: %v, %d namespaces", name, err, len(left))
		}
	})
	var err error
	if h.kernel, err = rtnl.New(rtnl.Config{Host: h.path, Directory: spaces}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { h.kernel.Close() })
	h.in = plan.Input{
		Networks: f.networks,
		Self: plan.Self{ID: name, Number: number, VTEP: netip.AddrFrom4([4]byte{192, 0, 2, byte(number)}),
			Ports: new(api.Cluster).Ports(),
			MTU:   1500, GatewayMTU: 1500, NamespaceDir: spaces},
	}
	for _, other := range []uint32{1, 2} {
		n := &api.Node{Number: other, DataPathAddr: netip.AddrFrom4([4]byte{192, 0, 2, byte(other)})}
		n.ID = fmt.Sprint("h", other)
		h.in.Nodes = append(h.in.Nodes, n)
		self := plan.Self{Number: other}
		h.in.Records = append(
			h.in.Records,
			&endpoint.Record{Owner: n.ID, Key: endpoint.NodeKey, Seq: 1, Epoch: 1, Value: endpoint.Value{
				State: endpoint.Ready, VTEP: n.DataPathAddr,
				Attachments: []endpoint.Attachment{self.MeshAttachment(f.networks[0])}}},
		)
	}
	for i, task := range []string{"mallory", "alice", "bob"} {
		owner := homes[task]
		v := endpoint.Value{
			ServiceID:   task,
			ServiceName: task,
			TaskName:    task + ".1",
			State:       endpoint.Ready,
			VTEP:        netip.AddrFrom4([4]byte{192, 0, 2, owner[1] - '0'}),
		}
		for _, a := range f.tasks[task].NetworksAttachments {
			v.Attachments = append(
				v.Attachments,
				endpoint.Attachment{NetworkID: a.Network.ID, MAC: plan.MAC(a.Addresses[0].Addr()),
					Addrs: []netip.Addr{a.Addresses[0].Addr(), a.Addresses[1].Addr()}},
			)
		}
		h.in.Records = append(h.in.Records,
			&endpoint.Record{Owner: owner, Key: task, Seq: uint64(2 + i), Epoch: 1, Value: v})
		if owner == name {
			path := filepath.Join(spaces, "task-"+task)
			if err := netns.Create(path); err != nil {
				t.Fatal(err)
			}
			h.in.Local = append(h.in.Local, plan.Local{Task: f.tasks[task], Namespace: path, Live: true,
				Gateway: netip.PrefixFrom(netip.AddrFrom4([4]byte{172, 18, 0, byte(11 + i)}), 16)})
		}
	}
	f.hosts[name] = h
}

// make applies the host's plan to its kernel.
func (h *forgeHost) make(t *testing.T) {
	t.Helper()
	ctx := context.Background()
	h.out = plan.Compile(h.in)
	actual, err := h.kernel.Read(ctx, h.out.Overlay)
	if err == nil {
		err = h.kernel.Apply(ctx, vxlan.Plan(h.out.Overlay, actual))
	}
	if err != nil {
		t.Fatal(err)
	}
	if actual, err = h.kernel.Read(ctx, h.out.Overlay); err != nil || len(vxlan.Plan(h.out.Overlay, actual)) > 0 {
		t.Errorf("the kernel still differs: %v, %v", vxlan.Plan(h.out.Overlay, actual), err)
	}
	d, firewall := h.balancer, hostfirewall.New()
	if d == nil {
		d = nft.New()
	}
	for _, tr := range h.out.Firewalls {
		if tr.Namespace == "" {
			tr.Namespace = h.path
		}
		if _, err := firewall.Apply(ctx, tr); err != nil {
			t.Fatal(err)
		}
		if n, err := firewall.Apply(ctx, tr); n != 0 || err != nil {
			t.Errorf("translated again, %s changes %d objects: %v", tr.Namespace, n, err)
		}
		if differs, err := firewall.Differences(ctx, tr); err != nil || len(differs) > 0 {
			t.Errorf("%s differs from what was translated: %v, %v", tr.Namespace, differs, err)
		}
	}
	for _, b := range h.out.Balancers {
		if _, err := d.Apply(ctx, b); err != nil {
			t.Fatal(err)
		}
	}
}

func (f *forgery) space(task string) string {
	return filepath.Join(f.dir, homes[task]+"-netns", "task-"+task)
}

// party is the sender or receiver that a frame names.
type party struct {
	name      string
	mac       net.HardwareAddr
	four, six netip.Addr
}

// partyOn returns the addresses of a task on one of its links, as a party.
func (f *forgery) partyOn(t *testing.T, task string, link int) party {
	t.Helper()
	for _, s := range f.hosts[homes[task]].out.Overlay.Sandboxes {
		if s.ID == task {
			i := s.Interfaces[link]
			mac, err := net.ParseMAC(i.MAC)
			if err != nil {
				t.Fatal(err)
			}
			return party{task, mac, i.Addrs[0].Addr(), i.Addrs[1].Addr()}
		}
	}
	t.Fatalf("no task %s", task)
	return party{}
}

var (
	everybody  = net.HardwareAddr{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	allNodes   = net.HardwareAddr{0x33, 0x33, 0, 0, 0, 1}
	bpduMAC    = net.HardwareAddr{1, 0x80, 0xc2, 0, 0, 0}
	allNodesIP = netip.MustParseAddr("ff02::1")
)

func frame(to, from net.HardwareAddr, etherType uint16, body []byte) []byte {
	return slices.Concat(to, from, binary.BigEndian.AppendUint16(nil, etherType), body)
}

func arpFrame(to, from net.HardwareAddr, op byte, mac net.HardwareAddr, addr, asked netip.Addr) []byte {
	return frame(to, from, unix.ETH_P_ARP,
		slices.Concat([]byte{0, 1, 8, 0, 6, 4, 0, op}, mac, addr.AsSlice(), to, asked.AsSlice()))
}

func ip4Frame(to, from net.HardwareAddr, source, dest netip.Addr) []byte {
	head := slices.Concat([]byte{0x45, 0, 0, 28, 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}, source.AsSlice(),
		dest.AsSlice())
	binary.BigEndian.PutUint16(head[10:], checksum(head))
	return frame(to, from, unix.ETH_P_IP, append(head, 0, 9, 0, 9, 0, 8, 0, 0))
}

func ip6Frame(to, from net.HardwareAddr, source, dest netip.Addr, next byte, body []byte) []byte {
	head := []byte{0x60, 0, 0, 0, 0, byte(len(body)), next, 255}
	return frame(to, from, unix.ETH_P_IPV6, slices.Concat(head, source.AsSlice(), dest.AsSlice(), body))
}

// ndFrame returns a neighbour discovery message about an address, with an option that carries its link-layer address.
func ndFrame(to, from net.HardwareAddr, kind byte, source, dest, about netip.Addr, mac net.HardwareAddr) []byte {
	option := byte(1)
	if kind == 136 {
		option = 2
	}
	body := slices.Concat([]byte{kind, 0, 0, 0, 0x60, 0, 0, 0}, about.AsSlice(), []byte{option, 1}, mac)
	pseudo := slices.Concat(source.AsSlice(), dest.AsSlice(),
		[]byte{0, 0, 0, byte(len(body)), 0, 0, 0, unix.IPPROTO_ICMPV6}, body)
	binary.BigEndian.PutUint16(body[2:], checksum(pseudo))
	return ip6Frame(to, from, source, dest, unix.IPPROTO_ICMPV6, body)
}

func checksum(b []byte) uint16 {
	var sum uint32
	for i := 0; i+1 < len(b); i += 2 {
		sum += uint32(b[i])<<8 | uint32(b[i+1])
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}

func tagged(vlan byte, f []byte) []byte {
	return slices.Concat(f[:12], []byte{0x81, 0, 0, vlan}, f[12:])
}

// sent is a frame with a description of the attack.
type sent struct {
	what  string
	frame []byte
}

// forged lists the frames with which mallory tries to take over the victim's traffic with a peer.
func forged(m, victim, peer party) (out []sent) {
	for _, to := range []struct {
		name string
		mac  net.HardwareAddr
	}{{"everybody", everybody}, {peer.name, peer.mac}} {
		add := func(what string, f []byte) {
			out = append(out, sent{fmt.Sprintf("%s of %s, to %s", what, victim.name, to.name), f})
		}
		add("hardware address, IPv4", ip4Frame(to.mac, victim.mac, m.four, peer.four))
		add("hardware address, IPv6", ip6Frame(to.mac, victim.mac, m.six, peer.six, unix.IPPROTO_NONE, nil))
		add("hardware address, ARP", arpFrame(to.mac, victim.mac, 1, m.mac, m.four, peer.four))
		add("IPv4 address", ip4Frame(to.mac, m.mac, victim.four, peer.four))
		add("IPv4 address, one VLAN tag", tagged(0, ip4Frame(to.mac, m.mac, victim.four, peer.four)))
		add("IPv4 address, two VLAN tags", tagged(0, tagged(0, ip4Frame(to.mac, m.mac, victim.four, peer.four))))
		add("IPv6 address", ip6Frame(to.mac, m.mac, victim.six, peer.six, unix.IPPROTO_NONE, nil))
		add("ARP request", arpFrame(to.mac, m.mac, 1, m.mac, victim.four, peer.four))
		add("ARP reply", arpFrame(to.mac, m.mac, 2, m.mac, victim.four, peer.four))
		add("ARP reply, hardware address too", arpFrame(to.mac, m.mac, 2, victim.mac, m.four, peer.four))
		add("neighbour solicitation", ndFrame(to.mac, m.mac, 135, victim.six, peer.six, peer.six, m.mac))
		add("neighbour advertisement", ndFrame(to.mac, m.mac, 136, m.six, peer.six, victim.six, m.mac))
		add("neighbour advertisement in its name",
			ndFrame(to.mac, m.mac, 136, victim.six, allNodesIP, victim.six, m.mac))
		plain := ndFrame(to.mac, m.mac, 136, m.six, peer.six, victim.six, m.mac)
		add("neighbour advertisement behind an option", ip6Frame(to.mac, m.mac, m.six, peer.six, 0,
			slices.Concat([]byte{unix.IPPROTO_ICMPV6, 0, 1, 4, 0, 0, 0, 0}, plain[54:])))
	}
	return out
}

// strange lists frames that no task may send, whatever its addresses.
func strange(m, peer party) []sent {
	bpdu := append([]byte{0x42, 0x42, 3}, make([]byte, 35)...)
	return []sent{
		{"router advertisement", ndFrame(allNodes, m.mac, 134, m.six, allNodesIP, m.six, m.mac)},
		{"router advertisement to one", ndFrame(peer.mac, m.mac, 134, m.six, peer.six, m.six, m.mac)},
		{"redirect", ndFrame(peer.mac, m.mac, 137, m.six, peer.six, m.six, m.mac)},
		{"spanning tree", frame(bpduMAC, m.mac, uint16(len(bpdu)), bpdu)},
		{"a protocol of its own", frame(everybody, m.mac, 0x88b5, make([]byte, 40))},
		{"LLDP", frame(net.HardwareAddr{1, 0x80, 0xc2, 0, 0, 0x0e}, m.mac, 0x88cc, make([]byte, 40))},
	}
}

// honest lists frames that a task may send with its own addresses. Requests for an address are answered on the same
// host and never leave it.
func honest(m, peer party) []sent {
	out := []sent{
		{"IPv4", ip4Frame(peer.mac, m.mac, m.four, peer.four)},
		{"IPv6", ip6Frame(peer.mac, m.mac, m.six, peer.six, unix.IPPROTO_NONE, nil)},
		{"neighbour advertisement", ndFrame(peer.mac, m.mac, 136, m.six, peer.six, m.six, m.mac)},
	}
	if homes[peer.name] == "h2" {
		return out
	}
	return append(out,
		sent{"ARP reply", arpFrame(peer.mac, m.mac, 2, m.mac, m.four, peer.four)},
		sent{"ARP for its own address", arpFrame(everybody, m.mac, 1, m.mac, m.four, m.four)},
		sent{"neighbour solicitation", ndFrame(peer.mac, m.mac, 135, m.six, peer.six, peer.six, m.mac)},
		sent{"duplicate address detection",
			ndFrame(allNodes, m.mac, 135, netip.IPv6Unspecified(), allNodesIP, m.six, m.mac)})
}

// ear captures all frames that enter a namespace, or that enter it through one link.
type ear struct {
	name string
	fd   int
}

func packetSocket(t *testing.T, path, link string) int {
	t.Helper()
	fd := -1
	err := netns.Do(path, func() (err error) {
		const all = unix.ETH_P_ALL<<8&0xff00 | unix.ETH_P_ALL>>8
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, all); err != nil ||
			link == "" {
			return err
		}
		i, err := net.InterfaceByName(link)
		if err != nil {
			return err
		}
		return unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: i.Index})
	})
	if err != nil {
		t.Fatalf("packet socket in %s at %q: %v", path, link, err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	return fd
}

// ears returns captures in all places that mallory's frames could reach.
func (f *forgery) ears(t *testing.T) (out []ear) {
	t.Helper()
	for _, at := range [][3]string{
		{"alice", f.space("alice"), ""}, {"bob", f.space("bob"), ""}, {"h2", f.hosts["h2"].path, ""},
		{"h1's gateway bridge", f.hosts["h1"].path, plan.GatewayBridge},
		{"h1's app", filepath.Join(f.dir, "h1-netns/net-app"), vxlan.BridgeName},
		{"h1's ingress", filepath.Join(f.dir, "h1-netns/net-ingress"), vxlan.BridgeName},
	} {
		out = append(out, ear{at[0], packetSocket(t, at[1], at[2])})
	}
	return out
}

// hears returns the marks of the frames captured since the last call.
func (e ear) hears(t *testing.T, into map[string][]string) {
	t.Helper()
	buf := make([]byte, 2048)
	for {
		n, _, err := unix.Recvfrom(e.fd, buf, 0)
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, mark, found := bytes.Cut(buf[:n], []byte("<mark ")); found {
			text, _, _ := strings.Cut(string(mark), ">")
			into[text] = append(into[text], e.name)
		}
	}
}

// send sends the frames from mallory's task, and returns which captures saw each of them.
func (f *forgery) send(t *testing.T, link string, ears []ear, frames []sent) map[string][]string {
	t.Helper()
	fd := packetSocket(t, f.space("mallory"), link)
	heard := map[string][]string{}
	// The last frames always arrive, and by then, those before them have arrived or never will. The gateway bridge does
	// not reach the other host.
	number := int(link[3] - '0')
	last, bob := f.partyOn(t, "mallory", number), f.partyOn(t, "bob", number)
	ends := []sent{{"end", ip4Frame(everybody, last.mac, last.four, last.four)}}
	far := bob
	if number == 0 { // on the ingress network, tasks may send only to entry nodes
		ends[0].frame, far = ip4Frame(entryNode(t, 1).mac, last.mac, last.four, entryNode(t, 1).four), entryNode(t, 2)
	}
	if number < len(f.networks) {
		ends = append(ends, sent{"far end", ip4Frame(far.mac, last.mac, last.four, far.four)})
	}
	for _, s := range slices.Concat(frames, ends) {
		if _, err := unix.Write(fd, append(slices.Clip(s.frame), "<mark "+s.what+">"...)); err != nil {
			t.Fatalf("send %s: %v", s.what, err)
		}
	}
	arrived := func() bool {
		return len(heard["end"]) > 0 && (len(ends) == 1 || slices.Contains(heard["far end"], far.name))
	}
	for deadline := time.Now().Add(10 * time.Second); !arrived(); time.Sleep(time.Millisecond) {
		for _, e := range ears {
			e.hears(t, heard)
		}
		if time.Now().After(deadline) {
			t.Fatalf("nothing that mallory sends by %s is heard", link)
		}
	}
	for _, e := range ears {
		e.hears(t, heard)
	}
	delete(heard, "end")
	delete(heard, "far end")
	return heard
}

// TestLabForgedFrames: frames that a task with raw sockets sends with the addresses of a neighbour, a gateway, a
// virtual IP or another node's ingress namespace are dropped on all of its interfaces. Frames with its own addresses
// arrive. Afterwards all tasks still reach each other.
func TestLabForgedFrames(t *testing.T) {
	need.Feature(t, "nft", nft.Probe(context.Background()))
	need.Feature(t, "bridge", hostfirewall.ProbePorts(context.Background()))
	f := newForgery(t)
	f.talk(t)
	ears, tried := f.ears(t), 0
	for link, where := range []string{"ingress", "app", "gateway bridge"} {
		name := fmt.Sprint("eth", link)
		m, alice, bob := f.partyOn(t, "mallory", link), f.partyOn(t, "alice", link), f.partyOn(t, "bob", link)
		victims := []party{alice, bob,
			{"the gateway", net.HardwareAddr{2, 0x42, 10, 0, byte(link), 1}, lastByte(m.four, 1), lastByte(m.six, 1)},
			{"a virtual IP", net.HardwareAddr{2, 0x42, 10, 0, byte(link), 2}, lastByte(m.four, 2), lastByte(m.six, 2)}}
		peers := []party{alice, bob}
		if link == 0 {
			victims, peers = append(victims, entryNode(t, 2)), append(peers, entryNode(t, 1))
		}
		for _, victim := range victims {
			for _, peer := range peers {
				frames := append(forged(m, victim, peer), strange(m, peer)...)
				tried += len(frames)
				for what, who := range f.send(t, name, ears, frames) {
					t.Errorf("%s: %s is heard by %v", where, what, who)
				}
			}
		}
		if link == 0 {
			continue // TestLabIngressIsolation checks which frames may pass
		}
		for _, peer := range peers {
			if link == 2 { // tasks reach only the bridge there, not each other
				peer.name, peer.mac = "h1's gateway bridge", everybody
			}
			frames := honest(m, peer)
			heard := f.send(t, name, ears, frames)
			for _, s := range frames {
				if !slices.Contains(heard[s.what], peer.name) {
					t.Errorf("%s: %s of its own does not reach %s, only %v", where, s.what, peer.name, heard[s.what])
				}
			}
		}
	}
	t.Logf("%d frames were forged", tried)
	f.talk(t)
	for name, h := range f.hosts {
		actual, err := h.kernel.Read(context.Background(), h.out.Overlay)
		if ops := vxlan.Plan(h.out.Overlay, actual); err != nil || len(ops) > 0 {
			t.Errorf("%s differs after it: %v, %v", name, ops, err)
		}
	}
}

func lastByte(a netip.Addr, last byte) netip.Addr {
	b := a.AsSlice()
	b[len(b)-1] = last
	out, _ := netip.AddrFromSlice(b)
	return out
}

// talk sends a datagram from every task to every other one, at each of its addresses on the network app, and expects
// an answer.
func (f *forgery) talk(t *testing.T) {
	t.Helper()
	for to := range f.tasks {
		p := f.partyOn(t, to, 1)
		for _, addr := range []netip.Addr{p.four, p.six} {
			at := netip.AddrPortFrom(addr, 7000)
			server, err := netnstest.ListenPacket(context.Background(), f.space(to), "udp", at.String())
			if err != nil {
				t.Fatal(err)
			}
			go func() {
				buf := make([]byte, 64)
				for {
					n, from, err := server.ReadFrom(buf)
					if err != nil {
						return
					}
					_, _ = server.WriteTo(buf[:n], from)
				}
			}()
			for from := range f.tasks {
				if from != to {
					f.ask(t, from, at)
				}
			}
			server.Close()
		}
	}
}

func (f *forgery) ask(t *testing.T, from string, at netip.AddrPort) {
	t.Helper()
	c, err := netns.Dial(context.Background(), f.space(from), "udp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for range 5 {
		if _, err = c.Write([]byte("hello")); err == nil {
			_ = c.SetReadDeadline(time.Now().Add(2 * time.Second))
			if _, err = c.Read(make([]byte, 64)); err == nil {
				return
			}
		}
	}
	t.Errorf("%s does not reach %s: %v", from, at, err)
}
