package alloc

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// errBeingReleased means that the previous owner of a static address is giving it up. The task waits without an error,
// so that docker restart works with --ip.
var errBeingReleased = errors.New("the IP address is still being released by its previous owner")

// changesNetworks reports whether a standalone container has requested other networks than it is attached to.
func changesNetworks(t *api.Task) bool {
	return t.Standalone() && t.Alive() && t.Attach.Err == "" && !t.HasRequestedNetworks()
}

// CheckStaticAddrs returns an error unless a container can request these addresses on the network. It does not check
// whether they are free.
func CheckStaticAddrs(n *api.Network, addrs []netip.Addr) error {
	if len(addrs) > 2 || len(addrs) == 2 && addrs[0].Is4() == addrs[1].Is4() {
		return api.Errorf(api.Invalid, "a container can have only one IPv4 and one IPv6 address on network %s",
			n.Spec.Name)
	}
	for _, addr := range addrs {
		if n.IPAMOptions == nil {
			return api.Errorf(api.Unavailable, "network %s has no subnet yet", n.Spec.Name)
		}
		if _, err := chosenAddress(n, addr); err != nil {
			return err
		}
	}
	return nil
}

// taskAddress returns the task's static address of one family, or a free address if the task requests none.
func (a *Allocator) taskAddress(t *api.Task, n *api.Network, six bool) (netip.Prefix, error) {
	static := t.Attach.StaticAddrs[n.ID]
	i := slices.IndexFunc(static, func(addr netip.Addr) bool { return addr.Is6() == six })
	if i < 0 {
		return a.freeAddress(n, six)
	}
	addr := static[i]
	if a.view.FreeAddress(n.ID, addr, addr).IsValid() && !a.given.addresses[address{n.ID, addr}] &&
		!a.given.static[address{n.ID, addr}] {
		return chosenAddress(n, addr)
	}
	// A node rejects an address that one of its running containers uses. If another container of the same node still
	// holds the address here, that container has exited, and the node is about to report it.
	exited := func(other *api.Task) bool {
		return other.Standalone() && other.Alive() && hasAddress(other, n.ID, addr)
	}
	if _, pending := usedIn(a.view, n); pending[addr] || slices.ContainsFunc(a.view.TasksByNode(t.NodeID), exited) {
		return netip.Prefix{}, errBeingReleased
	}
	return netip.Prefix{}, api.Errorf(api.Conflict, "Address already in use: a container or service uses %s on "+
		"network %s: choose another address, preferably outside the network's --ip-range", addr, n.Spec.Name)
}

func hasAddress(t *api.Task, networkID string, addr netip.Addr) bool {
	return slices.ContainsFunc(t.NetworksAttachments, func(at swarm.NetworkAttachment) bool {
		return at.Network.ID == networkID &&
			slices.ContainsFunc(at.Addresses, func(p netip.Prefix) bool { return p.Addr() == addr })
	})
}
