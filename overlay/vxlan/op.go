package vxlan

import (
	"fmt"
	"strings"

	"shoal/overlay/wireguard"
)

// Op is one step towards the desired state. Its string shows the equivalent command of iproute2 (or sysctl). Set…
// operations replace an existing object; Add… operations fail if it exists. Del… operations succeed if it does not
// exist, because the kernel deletes some objects together with others.
type Op interface {
	fmt.Stringer
	// changes returns the links that the operation changes, the one that it is about first.
	changes() []LinkID
}

// LinkID says where a link is. An empty name stands for the namespace itself.
type LinkID struct{ Namespace, Name string }

func (l LinkID) changes() []LinkID { return []LinkID{l} }

// AddNamespace creates a namespace.
type AddNamespace struct{ Path string }

// DelNamespace removes a namespace's path.
type DelNamespace struct{ Path string }

// SetSysctl writes a kernel setting. A key that does not exist is ignored, because it belongs to a module that is not
// loaded. When the node itself starts to forward IPv6, accept_ra also changes from 1 to 2 on its links, because a
// forwarding node otherwise ignores router advertisements.
type SetSysctl struct{ Namespace, Key, Value string }

// AddBridge creates a bridge without multicast snooping. Snooping would drop neighbour discovery, since no host
// behind the bridge joins groups.
type AddBridge struct{ LinkID }

// AddVXLAN creates a vxlan link in a namespace. Its UDP socket is in the namespace Tunnel.Underlay.
type AddVXLAN struct {
	LinkID
	MTU    int
	Tunnel Tunnel
}

// AddWireGuard creates a WireGuard device in a namespace. Its UDP socket is in the node's own namespace.
type AddWireGuard struct {
	LinkID
	MTU     int
	Port    uint16
	Private wireguard.Private
}

// AddVeth creates a veth pair with each end in its namespace.
type AddVeth struct {
	LinkID
	MTU     int // of both ends; 0 leaves it to the kernel
	Peer    LinkID
	PeerMAC string
}

// AddSubinterface creates a macvlan or ipvlan link in a namespace.
type AddSubinterface struct {
	LinkID
	Subinterface
}

// SetLink changes the fields that are not zero.
type SetLink struct {
	LinkID
	MTU    int
	MAC    string
	Master string
	Up     bool
	Down   bool
}

// SetSoftwareChecksums makes the kernel fill in the checksums of packets on a vxlan link.
type SetSoftwareChecksums struct{ LinkID }

// SetPort changes the settings of a bridge port.
type SetPort struct {
	LinkID
	Port Port
}

// DelLink deletes a link. The other end of a veth pair disappears too.
type DelLink struct{ LinkID }

// Set adds an entry to a link, or replaces the one with the same key. Del deletes an entry. If the first address of an
// IPv4 subnet is deleted, the kernel drops the others of that subnet too.
type (
	Set struct {
		LinkID
		Entry Entry
	}
	Del Set
)

// Entry is one of the things that a link can have many of: an Address, SubnetRoute, Route, FDBEntry, BridgeFDB,
// Neighbor or wireguard.Peer. A Rule belongs to the namespace itself.
type Entry interface {
	// Command returns the command that sets or deletes the entry.
	Command(verb, link string) string
}

// The verbs of Entry.
const (
	replace = "replace"
	del     = "del"
)

func (o AddNamespace) changes() []LinkID { return []LinkID{{Namespace: o.Path}} }
func (o DelNamespace) changes() []LinkID { return []LinkID{{Namespace: o.Path}} }
func (o SetSysctl) changes() []LinkID    { return []LinkID{{Namespace: o.Namespace}} }
func (o AddVeth) changes() []LinkID      { return []LinkID{o.LinkID, o.Peer} }

func (o SetLink) changes() []LinkID {
	if o.Master == "" {
		return []LinkID{o.LinkID}
	}
	return []LinkID{o.LinkID, {o.Namespace, o.Master}}
}

// in returns a command line that runs in a namespace.
func in(namespace string, words ...any) string {
	if namespace == "" {
		return line(words...)
	}
	return "nsenter --net=" + namespace + " " + line(words...)
}

func line(words ...any) string { return strings.TrimSuffix(fmt.Sprintln(words...), "\n") }

func onOff(name string, on bool) string {
	if on {
		return name + " on"
	}
	return name + " off"
}

func (o AddNamespace) String() string { return line("ip netns add", o.Path) }
func (o DelNamespace) String() string { return line("ip netns del", o.Path) }

func (o SetSysctl) String() string {
	return in(o.Namespace, "sysctl -w", o.Key+"="+o.Value)
}

func (o AddBridge) String() string {
	return in(o.Namespace, "ip link add", o.Name, "type bridge mcast_snooping 0")
}

func (o AddVXLAN) String() string {
	t := o.Tunnel
	learning := "nolearning"
	if t.Learning {
		learning = "learning"
	}
	proxy := "noproxy"
	if t.Proxy {
		proxy = "proxy"
	}
	return in(t.Underlay, "ip link add", o.Name, "netns", o.Namespace, "mtu", o.MTU,
		"type vxlan id", t.VNI, "local", t.Local, "dstport", t.Port, learning, proxy)
}

func (o AddWireGuard) String() string {
	return line("ip link add", o.Name, "netns", o.Namespace, "mtu", o.MTU, "type wireguard") + " && " +
		in(o.Namespace, "wg set", o.Name, "listen-port", o.Port, "private-key", o.Private)
}

func (o AddSubinterface) String() string {
	return line("ip link add link", o.Parent, "name", o.Name, "netns", o.Namespace, "type", o.Kind, "mode",
		strings.TrimSpace(o.Layer+" "+o.Mode))
}

func (o AddVeth) String() string {
	words := []any{"ip link add", o.Name}
	if o.MTU > 0 {
		words = append(words, "mtu", o.MTU)
	}
	words = append(words, "type veth peer name", o.Peer.Name)
	if o.PeerMAC != "" {
		words = append(words, "address", o.PeerMAC)
	}
	if o.Peer.Namespace != o.Namespace {
		words = append(words, "netns", o.Peer.Namespace)
	}
	return in(o.Namespace, words...)
}

func (o SetLink) String() string {
	words := []any{"ip link set", o.Name}
	if o.MTU > 0 {
		words = append(words, "mtu", o.MTU)
	}
	if o.MAC != "" {
		words = append(words, "address", o.MAC)
	}
	if o.Master != "" {
		words = append(words, "master", o.Master)
	}
	if o.Up {
		words = append(words, "up")
	}
	if o.Down {
		words = append(words, "down")
	}
	return in(o.Namespace, words...)
}

func (o SetSoftwareChecksums) String() string {
	return in(o.Namespace, "ethtool -K", o.Name, "tx off")
}

func (o SetPort) String() string {
	return in(o.Namespace, "bridge link set dev", o.Name, onOff("learning", o.Port.Learning),
		onOff("flood", o.Port.Flood), onOff("isolated", o.Port.Isolated), onOff("hairpin", o.Port.Hairpin))
}

func (o DelLink) String() string { return in(o.Namespace, "ip link del", o.Name) }

func (o Set) String() string { return in(o.Namespace, o.Entry.Command(replace, o.Name)) }
func (o Del) String() string { return in(o.Namespace, o.Entry.Command(del, o.Name)) }

// Command implements Entry.
func (a Address) Command(verb, link string) string { return line("ip addr", verb, a, "dev", link) }

// Command implements Entry.
func (r SubnetRoute) Command(verb, link string) string {
	return line("ip route", verb, r.Of.Masked(), "dev", link, "proto kernel")
}

// Command implements Entry.
func (r Route) Command(verb, link string) string {
	words := []any{"ip route", verb, r.Dst}
	if r.Via.IsValid() {
		words = append(words, "via", r.Via)
	}
	words = append(words, "dev", link)
	if r.Table != 0 {
		words = append(words, "table", r.Table)
	}
	if r.MTU != 0 {
		words = append(words, "mtu", r.MTU)
	}
	return line(words...)
}

// Command implements Entry.
func (f FDBEntry) Command(verb, link string) string {
	words := line("bridge fdb", verb, f.MAC, "dev", link, "self dst", f.VTEP)
	if verb == replace {
		words += " permanent"
	}
	return words
}

// Command implements Entry.
func (mac BridgeFDB) Command(verb, link string) string {
	words := line("bridge fdb", verb, string(mac), "dev", link, "master")
	if verb == replace {
		words += " static"
	}
	return words
}

// Command implements Entry.
func (n Neighbor) Command(verb, link string) string {
	if verb == del {
		return line("ip neigh del", n.Addr, "dev", link)
	}
	return line("ip neigh replace", n.Addr, "lladdr", n.MAC, "dev", link, "nud permanent")
}

// Command implements Entry.
func (r Rule) Command(verb, _ string) string {
	ip := "ip"
	if r.Six {
		ip = "ip -6"
	}
	if verb == replace {
		verb = "add"
	}
	if r.From != "" {
		return line(ip, "rule", verb, "pref", RulePriority, "iif", r.From, "lookup", r.Table)
	}
	return line(ip, "rule", verb, "pref", RulePriority, "fwmark", fmt.Sprintf("%#x/%#x", r.Mark, r.Mask),
		"lookup", r.Table)
}
