package containers

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/node/runtime"
)

// resolve returns a copy of the networks with their ids, and their names, if they accept the container. For one that
// does not exist it returns api.Invalid, because after api.NotFound the Docker client would pull the image and try
// again.
func (s *Store) resolve(ctx context.Context, asked []Network) (out []Network, names []string, err error) {
	out, names = slices.Clone(asked), make([]string, len(asked))
	for i := range out {
		if names[i], err = s.resolveLocal(ctx, &out[i]); err != nil {
			return nil, nil, err
		}
		if n := out[i]; !n.Bridge && !isOverlay(n) && len(out) > 1 {
			return nil, nil, api.Errorf(api.Invalid, "network %s cannot be combined with other networks", names[i])
		}
		if out[i].Bridge && slices.Contains(names[:i], names[i]) {
			return nil, nil, api.Errorf(api.Forbidden, "the container is already attached to network %s", names[i])
		}
	}
	found, err := s.resolveOverlays(ctx, out)
	if err != nil {
		return nil, nil, err
	}
	for i, n := range out {
		if isOverlay(n) {
			out[i].Target, names[i], found = found[0].ID, found[0].Name, found[1:]
		}
		if err := checkChoices(out[i], names[i]); err != nil {
			return nil, nil, err
		}
	}
	return out, names, nil
}

// resolveLocal gives a network its id and returns its name, unless only the managers can know it.
func (s *Store) resolveLocal(ctx context.Context, n *Network) (name string, err error) {
	if predefined := api.PredefinedNetwork(n.Target); predefined != nil {
		n.Target = predefined.ID
		return predefined.Spec.Name, nil
	}
	if ref, shares := strings.CutPrefix(n.Target, SharePrefix); shares {
		other, err := s.findContainer(ctx, ref)
		n.Target = SharePrefix + other.ID
		return n.Target, err
	}
	bridge, err := s.cfg.Bridges.Find(n.Target)
	if api.KindOf(err) == api.NotFound && !n.Bridge {
		return "", nil
	}
	if err != nil {
		return "", api.Errorf(api.Invalid, "%w", err)
	}
	if api.IsConfigOnly(bridge) {
		return "", api.Errorf(api.Invalid, "network %s is config-only: use a network that was created with "+
			"--config-from", bridge.Spec.Name)
	}
	if n.MAC != "" && bridge.DriverState.Name == api.DriverIPvlan {
		return "", api.Errorf(api.Invalid, "containers on the ipvlan network %s share the MAC address of the parent "+
			"interface: remove --mac-address, or use macvlan", bridge.Spec.Name)
	}
	n.Target, n.Bridge = bridge.ID, true
	n.Links = slices.Clone(n.Links)
	for i, link := range n.Links { // as in Docker, the other one may be created later
		ref, alias := ParseLink(link)
		if other, err := s.findContainer(ctx, ref); err == nil {
			n.Links[i] = other.Name + ":" + alias
		} else if bridge.ID == api.PredefinedNetworkID(api.DriverBridge) {
			return "", err
		}
	}
	_, err = alloc.LocalAddresses(bridge, n.Addrs, func(netip.Addr) bool { return false })
	return bridge.Spec.Name, err
}

// findContainer returns a container that a request names. The error is api.Invalid, for the reason that resolve has.
func (s *Store) findContainer(ctx context.Context, ref string) (runtime.Status, error) {
	all, err := s.cfg.Runtime.List(ctx)
	if err != nil {
		return runtime.Status{}, err
	}
	var named, begin []runtime.Status
	for _, c := range all {
		if c.Name == strings.TrimPrefix(ref, "/") {
			named = append(named, c)
		} else if ref != "" && strings.HasPrefix(c.ID, ref) {
			begin = append(begin, c)
		}
	}
	c, err := api.Pick("container", ref, nil, named, begin)
	if err != nil {
		err = api.Errorf(api.Invalid, "%w", err)
	}
	return c, err
}

// checkChoices refuses what a client can choose on bridge networks only.
func checkChoices(n Network, name string) error {
	switch {
	case n.Bridge:
	case len(n.Addrs) > 0 && !isOverlay(n):
		return api.Errorf(api.Invalid, "network %s does not assign addresses: remove --ip and --ip6, or use a bridge "+
			"or overlay network", name)
	case n.MAC != "":
		return api.Errorf(api.Invalid,
			"MAC addresses on network %s are derived from IP addresses: remove --mac-address", name)
	case n.GwPriority != 0:
		return api.Errorf(api.Invalid, "network %s cannot provide the default route: remove its gw-priority", name)
	case len(n.Links) > 0 && !isOverlay(n):
		return api.Errorf(api.Invalid, "links are not supported on network %s: use a bridge or overlay network, or "+
			"remove the links", name)
	}
	return nil
}

// resolveRecreatedBridges returns the record's networks. In place of a bridge that has been removed it has the one that
// has its name now, as after docker compose has made its networks again.
func (s *Store) resolveRecreatedBridges(r Record) []Network {
	out := slices.Clone(r.Request.Networks)
	for i, n := range out {
		if !n.Bridge {
			continue
		}
		out[i].Target = r.NetworkNames[i] // for the error, if there is none
		if now, err := s.cfg.Bridges.Find(r.NetworkNames[i]); err == nil {
			out[i].Target = now.ID
		}
	}
	return out
}

// Connect puts a container on one more network. It returns api.Invalid if the network refuses the container. One that
// does not run may be on the network already: then the new choices are added to the old ones.
func (s *Store) Connect(ctx context.Context, id string, to Network) error {
	return s.changeNetworks(ctx, id, func(r Record) ([]Network, []string, error) {
		networks := s.resolveRecreatedBridges(r)
		if i := r.networkIndex(to.Target); i >= 0 && !r.Wanted {
			networks[i].add(to)
			return s.resolve(ctx, networks)
		}
		return s.resolve(ctx, append(networks, to))
	})
}

// networkIndex returns the index of a network by its name, its id or the beginning of that, -1 if the container is not
// on it.
func (r *Record) networkIndex(ref string) int {
	if i := slices.Index(r.NetworkNames, ref); i >= 0 || len(ref) < 12 { // a shorter one may be another network's name
		return i
	}
	return slices.IndexFunc(r.Request.Networks, func(n Network) bool { return strings.HasPrefix(n.Target, ref) })
}

// add takes over what a client has chosen in more.
func (n *Network) add(more Network) {
	n.Aliases = slices.Compact(slices.Sorted(slices.Values(slices.Concat(n.Aliases, more.Aliases))))
	n.Links = slices.Concat(n.Links, more.Links)
	n.MAC, n.GwPriority = cmp.Or(more.MAC, n.MAC), cmp.Or(more.GwPriority, n.GwPriority)
	if len(more.Addrs) > 0 {
		n.Addrs = more.Addrs
	}
	if len(more.DriverOpts) > 0 {
		n.DriverOpts = more.DriverOpts
	}
}

// Disconnect takes a container off a network: a name, an id, or the beginning of an id.
func (s *Store) Disconnect(ctx context.Context, id, network string) error {
	return s.changeNetworks(ctx, id, func(r Record) ([]Network, []string, error) {
		i := slices.Index(r.NetworkNames, network)
		if i < 0 && network != "" {
			i = slices.IndexFunc(r.Request.Networks,
				func(n Network) bool { return strings.HasPrefix(n.Target, network) })
		}
		if i < 0 {
			return nil, nil, api.Errorf(api.Invalid, "container %s is not connected to network %s", r.Name, network)
		}
		return slices.Delete(slices.Clone(r.Request.Networks), i, i+1),
			slices.Delete(slices.Clone(r.NetworkNames), i, i+1),
			nil
	})
}

// UnlessOn calls f while no container starts or connects, unless one runs on a bridge network.
func (s *Store) UnlessOn(ctx context.Context, n *api.Network, f func() error) error {
	s.allocating.Lock()
	defer s.allocating.Unlock()
	for _, r := range s.allocated(ctx, nil) {
		if slices.ContainsFunc(r.Allocation.Attachments,
			func(a swarm.NetworkAttachment) bool { return a.Network.ID == n.ID }) {
			return api.Errorf(api.Forbidden, "error while removing network: network %s has active endpoints: stop or "+
				"disconnect container %s", n.Spec.Name, r.Name)
		}
	}
	return f()
}
