package cluster

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
)

// AddrOptions are --listen-addr, --advertise-addr and --data-path-addr as the user gave them. If Shoal chose the
// advertised address, Advertise is the name of its interface.
type AddrOptions struct {
	Listen, Advertise, DataPath string
	// NATInterface is the interface that Shoal chose for the private address of a node that is behind 1:1 NAT and
	// listens on all addresses.
	NATInterface string `json:",omitempty"`
}

// addressError reports that the host has lost an address of the node, and that no interface provides a replacement.
type addressError struct {
	lost netip.Addr
	// cause is why the node's options select no other address. It is nil if the node has no stored options.
	cause error
	state *State
}

func (e *addressError) Error() string {
	text := fmt.Sprintf("this host no longer has the node's address %s", e.lost)
	if e.cause != nil {
		text += fmt.Sprintf(" (%v)", e.cause)
	}
	if errors.Is(e.cause, errNoOtherAddress) {
		text += ". The node resumes when the interface has an address. To use another interface, run "
	} else {
		text += ". The node resumes when the address returns. To use another address, run "
	}
	const recovery = `"docker swarm init --force-new-cluster --advertise-addr INTERFACE"`
	const rejoin = `"docker swarm leave --force" and join again with "--advertise-addr INTERFACE"`
	switch {
	case e.state.Role != swarm.NodeRoleManager:
		return text + rejoin
	case e.state.onlyManager():
		return text + recovery + ", which keeps all services"
	}
	return text + rejoin + ", then demote and remove the old node. If the other managers have no quorum, run " +
		recovery + " instead"
}

// onlyManager reports whether the node knows no manager other than itself.
func (m *State) onlyManager() bool {
	return !slices.ContainsFunc(m.Managers, func(addr string) bool { return addr != m.AdvertiseAddr })
}

// localAddrs returns the addresses that the host must have for the node: that of control traffic and that of the data
// path.
func (m *State) localAddrs() []netip.Addr {
	dataPath, _ := netip.ParseAddr(m.DataPathAddr) // openKernel reports an invalid address
	return []netip.Addr{m.Local(hostOf(m.AdvertiseAddr)), m.Local(dataPath)}
}

// sameAddrs reports whether two states use the same addresses.
func (m *State) sameAddrs(o *State) bool {
	return m.ListenAddr == o.ListenAddr && m.AdvertiseAddr == o.AdvertiseAddr && m.DataPathAddr == o.DataPathAddr &&
		m.PrivateAddr == o.PrivateAddr
}

// withAddrs returns a copy of the state with the addresses and options of chosen.
func (m *State) withAddrs(chosen *State) *State {
	out := *m
	out.ListenAddr, out.AdvertiseAddr, out.DataPathAddr = chosen.ListenAddr, chosen.AdvertiseAddr, chosen.DataPathAddr
	out.PrivateAddr, out.Options = chosen.PrivateAddr, chosen.Options
	out.Managers = slices.Clone(m.Managers)
	if i := slices.Index(out.Managers, m.AdvertiseAddr); i >= 0 {
		out.Managers[i] = out.AdvertiseAddr
	}
	return &out
}

// currentAddrs returns the state with the addresses that the node must use now. See hostLinks.follow.
func currentAddrs(state *State) (*State, error) {
	// This runs after each change of the host's network, so it lists the links only if an address is missing.
	missing := func(addr netip.Addr) bool {
		has, err := rtnl.HasAddr(addr)
		return err != nil || !has
	}
	addrs := slices.DeleteFunc(slices.Compact(state.localAddrs()), netip.Addr.IsLoopback)
	if state.Tunneled || !slices.ContainsFunc(addrs, missing) { // a tunnel node assigns its address itself
		return state, nil
	}
	links, err := rtnl.HostLinks()
	if err != nil {
		return nil, err
	}
	return hostLinks(links).follow(state)
}

// lost returns an address of the node that the host does not have, the zero value if it has them all.
func (h hostLinks) lost(state *State) netip.Addr {
	for _, addr := range state.localAddrs() {
		if !addr.IsLoopback() && vxlan.HostLinks(h).With(addr) == nil {
			return addr
		}
	}
	return netip.Addr{}
}

// follow returns the state unchanged while the host has the node's addresses. Otherwise it applies the node's options
// again, so that an option that names an interface selects its new address. The error is an addressError.
func (h hostLinks) follow(state *State) (*State, error) {
	lost := h.lost(state)
	if !lost.IsValid() {
		return state, nil
	}
	options := state.Options
	if options == (AddrOptions{}) {
		return nil, &addressError{lost: lost, state: state}
	}
	chosen, err := h.replacements(state).choose(options)
	if err != nil {
		return nil, &addressError{lost: lost, state: state, cause: whyNotFollowed(options, lost)}
	}
	// A fixed --advertise-addr that the host has lost must not be mistaken for the public address of a NAT gateway.
	sameNAT := chosen.PrivateAddr.IsValid() == state.PrivateAddr.IsValid()
	sameFamily := func(a, b netip.Addr) bool { return a.Is4() == b.Is4() }
	if !sameNAT || !slices.EqualFunc(chosen.localAddrs(), state.localAddrs(), sameFamily) {
		return nil, &addressError{lost: lost, state: state, cause: whyNotFollowed(options, lost)}
	}
	return state.withAddrs(chosen), nil
}

// replacements returns the links with only those addresses that the node may move to. While a host waits for its DHCP
// lease, the interface may already have an IPv6 address or an address in 169.254.0.0/16.
func (h hostLinks) replacements(state *State) hostLinks {
	out, used := slices.Clone(h), state.localAddrs()
	for i := range out {
		out[i].Addrs = slices.DeleteFunc(slices.Clone(out[i].Addrs), func(a netip.Addr) bool {
			otherFamily := a.Is4() != used[0].Is4() && a.Is4() != used[1].Is4()
			return otherFamily || a.IsLinkLocalUnicast() && !slices.Contains(used, a)
		})
	}
	return out
}

var errNoOtherAddress = errors.New("its interface is missing or has no other address of the same IP version")

// whyNotFollowed explains why the options select no replacement for a lost address.
func whyNotFollowed(options AddrOptions, lost netip.Addr) error {
	for _, option := range []string{options.Listen, options.Advertise, options.DataPath} {
		host, _, _ := splitAddr(option) // choose has accepted the option
		if addr, err := netip.ParseAddr(host); err == nil && addr.Unmap() == lost {
			return errors.New("it was configured as a fixed address")
		}
	}
	return errNoOtherAddress
}
