//go:build lab

package fastpath

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// entryNode runs from_wire on single frames with BPF_PROG_TEST_RUN, which transmits nothing.
type entryNode struct {
	*testing.T
	dp        *Datapath
	namespace string
	config    programConfig
}

// The results of a tc program.
const slowPath, dropped, forwarded = -1, 2, 7

const (
	clientLink, nodeLink  = 100, 101 // interface indexes
	localPort, remotePort = 81, 82   // published ports with a task on this node, and on another node
	synFlag, ackFlag      = 2, 16
)

// addressPlan contains the addresses of one IP family.
type addressPlan struct{ client, host, balancer, localTask, remoteTask netip.Addr }

var (
	parseIP      = netip.MustParseAddr
	addressPlans = []addressPlan{
		{parseIP("192.0.2.9"), parseIP("192.0.2.1"), parseIP("169.254.128.2"), parseIP("10.0.0.81"),
			parseIP("10.0.0.82")},
		{parseIP("fd00:1::9"), parseIP("fd00:1::1"), parseIP("fd00:2::2"), parseIP("fd00::81"), parseIP("fd00::82")},
	}
	ownVTEP, otherVTEP = parseIP("10.77.8.1"), parseIP("10.77.8.2")
	entryMAC           = [6]byte{2, 0, 0, 0, 0, 1} // of both interfaces and the load balancer
)

func (e entryNode) must(errs ...error) {
	e.Helper()
	if err := errors.Join(errs...); err != nil {
		e.Fatal(err)
	}
}

func newEntryNode(t *testing.T) entryNode {
	_ = exec.CommandContext(t.Context(), "modprobe", "nf_nat").Run() // it may be built into the kernel
	need.Feature(t, "fast-path", Probe(t.Context()))
	dir := t.TempDir()
	e := entryNode{t, New(Config{Dir: filepath.Join(dir, "bpf")}), filepath.Join(dir, "host"), programConfig{
		program: fromWire, vtep: ownVTEP, vxlanPort: htons(4789), mesh: meshConfig{
			vni: toVNI(1), mtu: 1450, netnsID: -1, mac: entryMAC, hz: 100, // one namespace has both conntrack entries
			clientLinks: [maxClientLinks]uint32{clientLink}, timeouts: [...]uint32{600, 600, 600, 600, 600}}}}
	t.Cleanup(func() { e.must(e.dp.Close(), bpffs.Remove(e.dp.cfg.Dir), netns.Delete(e.namespace)) })
	e.must(netns.Create(e.namespace), e.dp.open())
	out, err := exec.CommandContext(t.Context(), "nsenter", "--net="+e.namespace, "sh", "-ec", `
		ip link add clients index 100 address 2:0:0:0:0:1 type veth peer name nodes index 101 address 2:0:0:0:0:1
		sysctl -qw net.ipv4.conf.all.forwarding=1 net.ipv6.conf.all.forwarding=1
		ip link set nodes up; ip link set clients up
		ip route add 192.0.2.0/24 dev clients; ip route add fd00:1::/64 dev clients`).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want, mesh, frontends := newTables(), Mesh{}, []*Frontend{}
	want.hosts[toIP4(otherVTEP)] = bpfNode{Ifindex: nodeLink}
	want.fdb[bpfFdbKey{Vni: toVNI(1), Mac: entryMAC}] = bpfFdbEntry{HostIfindex: 1}
	publish := func(host, task netip.Addr, port uint16, to bpfFdbEntry) {
		key := bpfFdbKey{Vni: toVNI(1), Mac: [6]byte{2, 0x42, 10, 0, 0, byte(port)}}
		want.fdb[key], want.neighbors[toAddress(task)] = to, key
		for _, protocol := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			listen := netip.AddrPortFrom(host, port)
			mesh.Ports = append(mesh.Ports, Port{Protocol: protocol, Listen: listen, AllowNew: true})
			frontends = append(frontends,
				&Frontend{Protocol: protocol, Listen: listen, Slots: []netip.AddrPort{netip.AddrPortFrom(task, 80)}})
		}
	}
	for i, a := range addressPlans {
		e.config.mesh.addrs[i], mesh.Addrs = toAddress(a.balancer), append(mesh.Addrs, a.host)
		publish(a.host, a.localTask, localPort, bpfFdbEntry{HostIfindex: 1, TaskIfindex: 1})
		publish(a.host, a.remoteTask, remotePort, bpfFdbEntry{Vtep: toIP4(otherVTEP), HostIfindex: nodeLink, Mtu: 1450})
	}
	want.addPorts(mesh)
	e.must(e.dp.maps.add(newTables(), want), e.dp.SetFrontends(frontends), e.dp.maps.setLease(time.Hour))
	return e
}

// receive returns the program's result and the changed frame. It always uses the same CPU, as a NIC does for a flow.
func (e entryNode) receive(link, gsoSize int, frame []byte) (result int, out []byte) {
	e.Helper()
	p, err := e.dp.load(e.config)
	e.must(err)
	const ifindexWord, gsoSizeWord = 10, 44 // in struct __sk_buff
	run := ebpf.RunOptions{Data: frame, DataOut: make([]byte, len(frame)+256),
		Context: [...]uint32{ifindexWord: uint32(link), gsoSizeWord: uint32(gsoSize)}}
	e.must(netns.Do(e.namespace, func() error {
		var all, first unix.CPUSet
		if err := unix.SchedGetaffinity(0, &all); err != nil {
			return err
		}
		cpu := 0
		for !all.IsSet(cpu) {
			cpu++
		}
		first.Set(cpu)
		pinErr := unix.SchedSetaffinity(0, &first)
		action, err := p.Run(&run)
		result = int(int32(action))
		return errors.Join(pinErr, err, unix.SchedSetaffinity(0, &all))
	}))
	return result, run.DataOut
}

func word(n int) []byte { return binary.BigEndian.AppendUint16(nil, uint16(n)) }

func checksum(parts ...[]byte) []byte {
	sum := 0
	for i, b := range slices.Concat(parts...) {
		sum += int(b) << (8 * (1 - i%2))
	}
	return word(0xffff - sum%0xffff)
}

// tcpHeaderSize includes 12 bytes of options, as with timestamps.
const tcpHeaderSize = 32

// newFrame returns a TCP segment with the flags, or a UDP datagram if there are no flags.
func newFrame(from, to netip.Addr, fromPort, toPort int, flags byte, payload []byte) []byte {
	protocol, checksumAt, header := unix.IPPROTO_UDP, 6, slices.Concat(word(8+len(payload)), word(0))
	if flags != 0 {
		protocol, checksumAt, header = unix.IPPROTO_TCP, 16, make([]byte, tcpHeaderSize-4)
		header[8], header[9] = tcpHeaderSize/4<<4, flags
	}
	addrs := slices.Concat(from.AsSlice(), to.AsSlice())
	l4 := slices.Concat(word(fromPort), word(toPort), header, payload)
	copy(l4[checksumAt:], checksum(addrs, word(protocol), word(len(l4)), l4))
	if from.Is6() {
		return slices.Concat(entryMAC[:], entryMAC[:], word(unix.ETH_P_IPV6), []byte{0x60, 0, 0, 0}, word(len(l4)),
			[]byte{byte(protocol), 64}, addrs, l4)
	}
	ip := slices.Concat([]byte{0x45, 0}, word(20+len(l4)), []byte{0, 0, 0x40, 0, 64, byte(protocol)})
	return slices.Concat(entryMAC[:], entryMAC[:], word(unix.ETH_P_IP), ip, checksum(ip, addrs), addrs, l4)
}

// reply returns the remote task's encapsulated reply. The outer source port is the client's port.
func (a addressPlan) reply(clientPort int, flags byte, payload []byte) []byte {
	inner := newFrame(a.remoteTask, a.client, 80, clientPort, flags, payload)
	frame := newFrame(otherVTEP, ownVTEP, clientPort, 4789, 0, append([]byte{8, 0, 0, 0, 0, 0, 1, 0}, inner...))
	copy(frame[40:], word(0)) // no outer UDP checksum
	return frame
}
