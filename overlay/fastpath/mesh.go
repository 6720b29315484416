package fastpath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
)

// Mesh says which connections to published ports the programs may carry past the host's packet filter.
type Mesh struct {
	// ClientLinks has the host's Ethernet links by which the clients come. What comes by a fifth one is left to the
	// kernel.
	ClientLinks []string
	// Addrs has the host's addresses to which they connect.
	Addrs []netip.Addr
	// Floating contains the VRIDs of the floating addresses among Addrs. The programs open connections to such an
	// address only while it is assigned to the host.
	Floating map[netip.Addr]uint8
	Ports    []Port
	// KernelPorts has ports of clients. The kernel handles their packets, whatever the published port.
	KernelPorts []ProtocolPort
	// KernelClients has the clients whose connections the kernel carries, and KernelOpens those whose new connections
	// it decides about. If a list has more than 4,096 entries, the kernel carries all.
	KernelClients, KernelOpens []netip.Prefix
	// HashSeed is that with which the balancer hashes the address of a client.
	HashSeed uint32
	// GatewayMTU is that of the bridge behind which ports in host mode are, in bytes.
	GatewayMTU int
	Direct     Direct
}

func (m Mesh) equal(o Mesh) bool {
	return slices.Equal(m.ClientLinks, o.ClientLinks) && slices.Equal(m.Addrs, o.Addrs) &&
		slices.Equal(m.Ports, o.Ports) && slices.Equal(m.KernelPorts, o.KernelPorts) &&
		slices.Equal(m.KernelClients, o.KernelClients) && slices.Equal(m.KernelOpens, o.KernelOpens) &&
		m.HashSeed == o.HashSeed && m.GatewayMTU == o.GatewayMTU && m.Direct.equal(o.Direct) &&
		maps.Equal(m.Floating, o.Floating)
}

// Port is a published port whose open connections the programs may carry, in the family of its address.
type Port struct {
	Protocol uint8 // IPPROTO_TCP or IPPROTO_UDP
	// At has one of the host's addresses, or the unspecified one for all.
	At netip.AddrPort
	// New is set if the programs may also decide about new connections there, by the port's Frontend.
	New bool
	// Task is the address on a bridge of the host to which a port in host mode leads, invalid for the routing mesh.
	Task netip.Addr
	// Floating is set if At is a floating address, and the host forwards the port to its FloatingFrontend.
	Floating bool
}

// ProtocolPort is a port of TCP or UDP.
type ProtocolPort struct {
	Protocol uint8
	Port     uint16
}

// These are as in bpf/tables.h and bpf/connections.h.
const (
	published4, published6, ofClients, inHostMode4           = 0, 1, 2, 3         // kinds of ports
	byClient, decides, byAddress, byPrefix, hostMode, direct = 1, 2, 4, 8, 16, 32 // flags of published ones
	numbered                                                 = 1 << 31

	clientLinksMax = 4
	addrsMax       = 4096
	prefixesMax    = 4096
)

// mesh has the settings with which the host's programs carry connections to published ports. It is zero if the kernel
// carries them.
type mesh struct {
	vni, mtu   uint32
	gatewayMTU uint32
	namespace  int32 // id of the ingress network's namespace
	mac        [6]uint8
	addrs      [2]programAddress      // to which the host leads published ports: IPv4, IPv6
	links      [clientLinksMax]uint32 // indexes of those by which the clients come
	seed, hz   uint32
	timeouts   [len(timeouts)]uint32 // in seconds
}

// anyMesh has settings with which the kernel checks all instructions of the programs.
var anyMesh = mesh{vni: 1, mtu: 1450, gatewayMTU: 1500, namespace: 1, links: [clientLinksMax]uint32{1}, hz: 100}

// timeouts has the programs' constants that are settings of the host's connection tracking.
var timeouts = [...]struct{ constant, setting string }{
	{"opening_tcp", "tcp_timeout_syn_recv"}, {"idle_tcp", "tcp_timeout_established"},
	{"closed_tcp", "tcp_timeout_time_wait"}, {"opening_udp", "udp_timeout"}, {"idle_udp", "udp_timeout_stream"},
}

func (m mesh) set(spec *ebpf.CollectionSpec) error {
	v := spec.Variables
	err := errors.Join(v["mesh_vni"].Set(m.vni), v["mesh_mtu"].Set(m.mtu), v["mesh_namespace"].Set(m.namespace),
		v["mesh_mac"].Set(m.mac), v["mesh_addr"].Set(m.addrs), v["mesh_links"].Set(m.links),
		v["mesh_seed"].Set(m.seed), v["hz"].Set(m.hz), v["gateway_mtu"].Set(m.gatewayMTU))
	for i, t := range timeouts {
		err = errors.Join(err, v[t.constant].Set(m.timeouts[i]))
	}
	return err
}

// meshOf returns the settings for published ports. They are zero as long as the programs cannot use connection
// tracking: before Linux 6.1, and before the kernel has translated the first connection.
func (k *Kernel) meshOf(d Desired) (m mesh, err error) {
	at := slices.IndexFunc(d.Networks, func(n vxlan.Network) bool { return n.Balancer != nil && n.Shortcut })
	if at < 0 && !d.onlyHostMode() || len(d.Mesh.ClientLinks) == 0 || !k.probeConntrack() {
		return m, nil
	}
	if encrypted, err := k.cfg.Links.Encrypts(); err != nil || encrypted {
		return m, err
	}
	if m = noBalancer; at >= 0 {
		if m, err = k.balancerOf(d.Networks[at]); err != nil {
			return m, err
		}
	}
	var tick unix.Timespec // the coarse clock advances with the kernel's timer
	if err := unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick); err != nil {
		return m, fmt.Errorf("read the kernel's timer resolution: %w", err)
	}
	m.seed, m.gatewayMTU = d.Mesh.HashSeed, uint32(d.Mesh.GatewayMTU)
	m.hz = uint32((int64(time.Second) + tick.Nano()/2) / tick.Nano())
	for i, name := range d.Mesh.ClientLinks[:min(len(d.Mesh.ClientLinks), clientLinksMax)] {
		m.links[i] = uint32(k.at[""][name])
	}
	err = k.inNamespace("", func() (err error) {
		for i, t := range timeouts {
			err = errors.Join(err, readTimeout(t.setting, &m.timeouts[i]))
		}
		return err
	})
	return m, err
}

// noBalancer has the settings of a node that has no routing mesh. No frame has its VNI.
var noBalancer = mesh{vni: 1<<32 - 1, mac: [6]uint8{0x02, 0x42, 169, 254, 64, 0}}

// onlyHostMode reports whether the node has ports in host mode, and no routing mesh.
func (d Desired) onlyHostMode() bool {
	return len(d.Mesh.Ports) > 0 && !slices.ContainsFunc(d.Mesh.Ports,
		func(p Port) bool { return !p.Task.IsValid() }) &&
		!slices.ContainsFunc(d.Networks, func(n vxlan.Network) bool { return n.Balancer != nil })
}

// balancerOf returns the settings that belong to the network with the balancer of published ports.
func (k *Kernel) balancerOf(n vxlan.Network) (m mesh, err error) {
	balancer, err := endpointOf(n.VNI, n.Balancer.MAC)
	if err != nil {
		return m, err
	}
	id, err := k.cfg.Links.IDOf(n.Namespace)
	if err != nil {
		return m, fmt.Errorf("find the ID of network namespace %s: %w", n.Namespace, err)
	}
	m = mesh{vni: balancer.Vni, mtu: uint32(n.MTU), namespace: int32(id), mac: balancer.Mac}
	for _, p := range n.Balancer.PeerAddrs {
		m.addrs[kindOf(p.Addr())] = toAddress(p.Addr())
	}
	return m, nil
}

// probeConntrack reports whether the kernel has the functions that bpf/connections.h declares. It asks again until they
// are there, because a module may be loaded later.
func (k *Kernel) probeConntrack() bool {
	if !k.hasConntrack {
		_, err := k.load(settings{program: fromWire, mesh: anyMesh})
		k.hasConntrack = err == nil
	}
	return k.hasConntrack
}

// readTimeout reads a timeout of connection tracking, in seconds.
func readTimeout(name string, to *uint32) error {
	raw, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_" + name)
	if err != nil {
		return err
	}
	const longest = 1 << 31 / 1000 // of which the kernel's timer can count the milliseconds
	seconds, err := strconv.Atoi(strings.TrimSpace(string(raw)))
	*to = uint32(min(seconds, longest))
	return err
}

// kindOf returns the kind of ports that are published in an address's family.
func kindOf(a netip.Addr) uint8 {
	if a.Is4() {
		return published4
	}
	return published6
}

func publishedAt(protocol uint8, at netip.AddrPort) programPublished {
	return programPublished{Port: toPort(at.Port()), Proto: protocol, Kind: kindOf(at.Addr())}
}

// numberOf returns the number by which the mark of a connection names one of the host's addresses. It is a hash, so it
// stays the same while other addresses come and go. bpf/connections.h has the same function.
func numberOf(a netip.Addr) uint32 { return spread(a) >> 8 }

// spread returns a hash of an address whose upper bits are the best. bpf/hops.h has the same function.
func spread(a netip.Addr) uint32 {
	b, h := a.As16(), uint32(0)
	for word := range slices.Chunk(b[:], 4) {
		h = (h ^ h>>15 ^ binary.BigEndian.Uint32(word)) * 0x9e3779b1
	}
	return h
}

// addMesh adds the network's balancer, and the ports for which the programs may carry its connections.
func (t tables) addMesh(n vxlan.Network, shortcut uint32, m Mesh) {
	if key, err := endpointOf(n.VNI, n.Balancer.MAC); err == nil {
		if t.addPorts(m); len(t.ports) > 0 {
			t.ways[key] = programDestination{Shortcut: shortcut}
		}
	}
}

// addPorts adds the ports whose connections the programs may carry.
func (t tables) addPorts(m Mesh) {
	if len(m.Ports) == 0 || max(len(m.KernelClients), len(m.KernelOpens)) > prefixesMax {
		return
	}
	t.addAddresses(m.Addrs)
	t.addFloating(m.Floating)
	flagsOf := map[uint8]uint8{} // by protocol
	for _, p := range m.KernelPorts {
		t.ports[programPublished{Port: toPort(p.Port), Proto: p.Protocol, Kind: ofClients}] = 0
		flagsOf[p.Protocol] = byClient
	}
	for _, p := range m.Ports {
		key := publishedAt(p.Protocol, p.At)
		if t.ports[key] |= flagsOf[p.Protocol]; len(m.KernelClients) > 0 {
			t.ports[key] |= byPrefix
		}
		if p.Task.IsValid() {
			t.ports[key] |= hostMode
		}
		if p.Floating {
			t.ports[key] |= floatingPort
		}
		switch {
		case !p.New:
		case p.At.Addr().IsUnspecified():
			t.ports[key] |= decides
		default:
			t.ports[key] |= byAddress
			key.Number = numbered | numberOf(p.At.Addr())
			t.ports[key] = 0
		}
	}
	addPrefixes(t.kernelClients, m.KernelClients)
	addPrefixes(t.kernelOpens, m.KernelOpens)
}

func addPrefixes(t table[programPrefix, uint8], prefixes []netip.Prefix) {
	for _, p := range prefixes {
		bits := 128 - p.Addr().BitLen() + p.Bits()
		t[programPrefix{Bits: uint32(bits), Address: toAddress(p.Masked().Addr())}] = 0
	}
}

// addAddresses adds the host's addresses. The kernel carries the connections to those that share their number.
func (t tables) addAddresses(addrs []netip.Addr) {
	var shared []uint32
	for _, a := range addrs[:min(len(addrs), addrsMax)] {
		number := numberOf(a)
		if other, taken := t.addresses[number]; taken && other != toAddress(a) {
			shared = append(shared, number)
		}
		t.addresses[number] = toAddress(a)
	}
	for _, number := range shared {
		delete(t.addresses, number)
	}
}

// leavesConnections reports whether the programs carry a connection with the tables have that they do not with want,
// other than to a task that is gone.
func leavesConnections(have, want tables) bool {
	for _, key := range want.ports.extra(have.ports) {
		if key.Kind != ofClients && key.Number == 0 {
			return true
		}
	}
	for key, flags := range want.ports.missing(have.ports) {
		before, known := have.ports[key]
		if key.Kind == ofClients || known && key.Number == 0 && (flags^before)&(hostMode|floatingPort) != 0 {
			return true
		}
	}
	for _, key := range want.ways.extra(have.ways) {
		if to := have.ways[key]; to.Vtep == 0 && to.Port == 0 { // the balancer
			return true
		}
	}
	return len(want.addresses.extra(have.addresses))+len(want.hosts.extra(have.hosts))+
		len(want.kernelClients.missing(have.kernelClients)) > 0
}
