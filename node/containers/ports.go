package containers

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// bindingsMax bounds the published ports of one container. Telephony servers publish 10,000.
const bindingsMax = 16384

// portRequest is a binding that may have any port of the host from its own up to last.
type portRequest struct {
	api.Binding
	last uint16
}

// portRequests returns what a client wants published, sorted. exposed are the ports that --publish-all means.
func portRequests(h *container.HostConfig, exposed []network.Port) (out []portRequest, err error) {
	asked := network.PortMap{}
	for _, p := range exposed {
		if h.PublishAllPorts {
			asked[p] = []network.PortBinding{{}}
		}
	}
	for p, bindings := range h.PortBindings {
		if asked[p] = bindings; len(bindings) == 0 {
			asked[p] = []network.PortBinding{{}}
		}
	}
	for _, p := range slices.SortedFunc(maps.Keys(asked), func(x, y network.Port) int {
		return cmp.Or(cmp.Compare(x.Num(), y.Num()), cmp.Compare(x.Proto(), y.Proto()))
	}) {
		for _, b := range asked[p] {
			r, err := portRequestOf(p, b)
			if err != nil {
				return nil, err
			}
			out = append(out, r)
		}
	}
	if len(out) > bindingsMax {
		return nil, api.Errorf(api.Invalid, "cannot publish %d ports, because the limit is %d per container: use "+
			"--network host", len(out), bindingsMax)
	}
	return out, nil
}

func portRequestOf(p network.Port, b network.PortBinding) (portRequest, error) {
	r := portRequest{api.Binding{Addr: b.HostIP.Unmap(), Protocol: p.Proto(), Target: p.Num(),
		Published: uint16(api.HostPorts.First)}, uint16(api.HostPorts.Last)}
	switch {
	case p.Num() == 0 || !slices.Contains([]network.IPProtocol{network.TCP, network.UDP, network.SCTP}, p.Proto()):
		return r, api.Errorf(api.Invalid, "port %s cannot be published: use a number from 1 to 65535 and the "+
			"protocol tcp, udp or sctp", p)
	case r.Addr == netip.IPv6Loopback() && r.Protocol == network.SCTP:
		return r, api.Errorf(api.Invalid, "port %s cannot be published at ::1, because the kernel does not route "+
			"from that address: use 127.0.0.1", p)
	case b.HostPort == "" || b.HostPort == "0":
		return r, nil
	}
	ports, err := network.ParsePortRange(b.HostPort)
	if err != nil || ports.Start() == 0 {
		return r, api.Errorf(api.Invalid, "invalid port specification: %q: use a number from 1 to 65535, or a range",
			b.HostPort)
	}
	r.Published, r.last = ports.Start(), ports.End()
	return r, nil
}

// bindPorts gives the container the ports of the host that its client has asked for.
func (s *Store) bindPorts(ctx context.Context, node Node, r Record, others []Record) ([]api.Binding, error) {
	if !publishes(r.Request) || checkDefaultRoute(r.Request, r.Allocation.Attachments) != nil {
		return nil, nil //nolint:nilerr // PortsWarning has told the client
	}
	image, err := s.cfg.Runtime.Image(ctx, r.image())
	if err != nil {
		return nil, err
	}
	requests, err := portRequests(r.Request.Host,
		slices.AppendSeq(image.Ports(), maps.Keys(r.Request.Config.ExposedPorts)))
	if err != nil {
		return nil, err
	}
	if err := fitToNetwork(requests, r); err != nil {
		return nil, err
	}
	check, err := node.BindingCheck()
	if err != nil {
		return nil, err
	}
	return choosePorts(requests, others, check)
}

// publishes reports whether a client wants ports published, of a container that has addresses of its own.
func publishes(r Request) bool {
	return r.Host != nil && (len(r.Host.PortBindings) > 0 || r.Host.PublishAllPorts) &&
		slices.ContainsFunc(r.Networks, func(n Network) bool { return n.Bridge || isOverlay(n) })
}

// fitToNetwork gives the requests without an address that of the network by which clients come, and refuses those that
// cannot reach the container there.
func fitToNetwork(requests []portRequest, r Record) error {
	at := api.DefaultRoute(r.Allocation.Attachments, gwPriorities(r.Request.Networks))
	if at == nil && r.Allocation.Local && len(requests) > 0 {
		return api.Errorf(api.Invalid, "cannot publish ports of a container that is only on internal networks: "+
			"connect it to a non-internal network, or remove the published ports")
	}
	if at == nil {
		return nil // clients come by the gateway bridge
	}
	usual, _ := netip.ParseAddr(at.Network.DriverState.Options[api.BindingOption]) // invalid without the option
	hasFamily := func(addr netip.Addr) bool {
		return slices.ContainsFunc(r.Allocation.Attachments, func(a swarm.NetworkAttachment) bool {
			return api.IsBridge(&a.Network) && !a.Network.Spec.Internal &&
				slices.ContainsFunc(a.Addresses, func(own netip.Prefix) bool { return own.Addr().Is4() == addr.Is4() })
		})
	}
	for i := range requests {
		r := &requests[i]
		r.Addr = cmp.Or(r.Addr, usual)
		if r.Addr.IsValid() && r.Protocol == network.SCTP && !hasFamily(r.Addr) { // the daemon relays TCP and UDP
			return api.Errorf(api.Invalid, "port %d cannot be published at %s, because network %s has no addresses "+
				"of that IP family: use a network that does (--ipv6), or omit the address", r.Target, r.Addr,
				at.Network.Spec.Name)
		}
	}
	return nil
}

// choosePorts returns a binding for each request that overlaps none of the others, and that check accepts. Requests for
// one certain port come first.
func choosePorts(requests []portRequest, others []Record,
	check func(api.Binding) error) (out []api.Binding, err error) {
	type holder struct {
		api.Binding
		name string
	}
	held := map[uint16][]holder{}
	for _, o := range others {
		for _, b := range o.Allocation.Bindings {
			held[b.Published] = append(held[b.Published], holder{b, "container " + o.Name})
		}
	}
	refusal := func(b api.Binding) error {
		if i := slices.IndexFunc(held[b.Published], func(h holder) bool { return h.Overlaps(b) }); i >= 0 {
			return b.TakenError(held[b.Published][i].name)
		}
		return check(b)
	}
	slices.SortStableFunc(requests,
		func(x, y portRequest) int { return cmp.Compare(x.last-x.Published, y.last-y.Published) })
	next := map[portRequest]uint16{} // where the last search for the same ports has ended
	for _, r := range requests {
		b, ports := r.Binding, r
		ports.Target = 0
		left := api.PortRange{First: uint32(max(b.Published, next[ports])), Last: uint32(r.last)}
		for port := range left.After(0) {
			b.Published = uint16(port)
			if err = refusal(b); api.KindOf(err) != api.Conflict {
				break
			}
		}
		if err != nil {
			return nil, err
		}
		next[ports] = b.Published
		held[b.Published], out = append(held[b.Published], holder{b, "this container itself"}), append(out, b)
	}
	return out, nil
}
