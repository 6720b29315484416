package netview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/trace"
	"shoal/dns/zone"
	"shoal/node/diag"
	"shoal/node/plan"
)

// ping is the protocol name of a packet without ports.
const ping = "ping"

// Trace returns the paths of a packet. The query has these keys: from (a task by name, id or container id, a node,
// "host", "outside" or an outside address), to (a name or an address, with or without a port), protocol ("" means TCP
// with a port and ping without), entry (the node that an outside client reaches) and live (send a real packet).
func (s *Sources) Trace(ctx context.Context, q url.Values) (diag.Route, error) {
	o, err := s.origin(q)
	if err == nil && q.Has("live") {
		err = followable(o, q)
	}
	if err != nil {
		return diag.Route{}, err
	}
	var floating floatingTarget
	if o.outside || o.node == s.NodeID {
		floating = s.floatingDestination(ctx, q)
	}
	if o.outside && q.Get("entry") == "" {
		o.node = cmp.Or(floating.HolderID, o.node)
	}
	if o.node != s.NodeID {
		return s.traceElsewhere(ctx, o, q)
	}
	out := diag.Route{Node: s.node(s.NodeID), From: q.Get("from"), To: q.Get("to")}
	p := trace.Packet{Node: out.Node, FromOutside: o.outside, Src: o.addr}
	if o.task != nil {
		p.Namespace = o.task.Namespace
		if o.policy, err = s.Syncer.Policy(o.task.Task.ID); err != nil {
			return out, fmt.Errorf("read the network policy of %s: %w", o.name, err)
		}
	}
	if p.Protocol, out.Protocol, err = protocol(q); err != nil {
		return out, err
	}
	var unknown *trace.Path
	var to []netip.AddrPort
	if to, out.Name, unknown, err = s.destination(o, out.To, p.Protocol); err != nil {
		return out, err
	}
	if floating.vacant() {
		unknown = new(floating.vacantPath(out.Node))
	} else if floating.addr.IsValid() {
		out.Name = floating.describe()
	}
	if unknown != nil {
		out.Paths = []trace.Path{*unknown}
		out.Notes = append(s.tunnelNotes(out.Paths), s.gatewayNotes(o)...)
		return out, nil
	}
	w := &tracer{s: s, packet: p, to: to, parts: map[string]nodeState{}, failed: map[string]error{}}
	if err := w.walk(ctx, o.policy, floating); err != nil {
		return out, err
	}
	out.Paths, out.Notes = s.explain(ctx, o, p.Protocol, to, w.paths), append(o.notes(), w.notes()...)
	if q.Has("live") {
		p.Dst = to[0]
		out.Live, err = s.follow(ctx, p, out.Paths)
	}
	return out, err
}

// traceElsewhere forwards the query to the sender's node.
func (s *Sources) traceElsewhere(ctx context.Context, o origin, q url.Values) (out diag.Route, err error) {
	from := q.Get("from")
	switch {
	case q.Has(forwarded):
		return out, api.Errorf(api.NotFound, "%s has moved to node %s: try again", from,
			s.node(o.node))
	case s.Peers == nil:
		return out, api.Errorf(api.Unavailable, "%s, which this node cannot query", s.whyOtherNode(o, from))
	}
	q = forwardedQuery(q)
	if !o.outside && o.name == "" {
		q.Set("from", "host")
	}
	if o.outside {
		q.Set("entry", o.node)
	}
	if err := s.Peers.Get(ctx, o.node, routes.Trace.Path(), q, &out); err != nil {
		return out, api.Errorf(api.KindOf(err), "%s: %w", s.whyOtherNode(o, from), err)
	}
	out.From = from
	return out, nil
}

// protocol returns the packet's protocol and its name in the answer.
func protocol(q url.Values) (lb.Protocol, string, error) {
	_, port := splitPort(q.Get("to"))
	switch p := q.Get("protocol"); {
	case p == "" && port == "", p == ping && port == "":
		return trace.Ping, ping, nil
	case p == "":
		return lb.TCP, string(lb.TCP), nil
	case p == ping:
		return "", "", api.Errorf(api.Invalid, "a ping has no port: remove :%s", port)
	case p != "tcp" && p != "udp" && p != "sctp":
		return "", "", api.Errorf(api.Invalid, "invalid protocol %q: use tcp, udp, sctp or ping", p)
	case port == "":
		return "", "", api.Errorf(api.Invalid, "%s requires a port, such as %s:80", p, q.Get("to"))
	default:
		return lb.Protocol(p), p, nil
	}
}

// tracer traces a packet with the data of this node, queries the nodes on the paths for theirs, and traces again.
type tracer struct {
	s      *Sources
	packet trace.Packet     // without its destination
	to     []netip.AddrPort // a client may choose any of them
	paths  []trace.Path
	parts  map[string]nodeState
	failed map[string]error // nodes that did not answer
}

// roundsMax bounds the rounds in which new nodes appear on the paths, and addrsMax the addresses of a name that are
// traced.
const roundsMax, addrsMax = 4, 64

func (w *tracer) walk(ctx context.Context, sender netpolicy.Task, floating floatingTarget) error {
	o, err := w.s.observe(ctx)
	if err != nil {
		return err
	}
	o.sender, o.floating = sender, floating
	w.walkIn(ctx, o)
	return nil
}

// walkIn is walk for a kernel state that was already read.
func (w *tracer) walkIn(ctx context.Context, o observed) {
	for range roundsMax {
		w.paths = w.toEach(o)
		reached := w.reached()
		if len(reached) == 0 || w.s.Peers == nil {
			return
		}
		answers, errs := ask[nodeState](ctx, w.s.Peers, reached, routes.TracePart.Path(), nil)
		maps.Copy(w.parts, answers)
		maps.Copy(w.failed, errs)
	}
}

// toEach returns the paths to each address of the destination.
func (w *tracer) toEach(o observed) (paths []trace.Path) {
	world, p := w.s.world(o, w.parts), w.packet
	for _, p.Dst = range w.to {
		paths = append(paths, trace.Trace(world, p)...)
	}
	return paths
}

// reached returns the other nodes that were not queried yet: those on the paths, and those that may have the
// destination on a LAN.
func (w *tracer) reached() []string {
	ids := w.s.lanNodes(w.to)
	for _, p := range w.paths {
		for _, h := range append(slices.Clip(p.Hops), trace.Hop{Where: p.At}) {
			name, _, _ := strings.Cut(h.Where, "/")
			if id, err := w.s.nodeID(name); err == nil {
				ids = append(ids, id)
			}
		}
	}
	slices.Sort(ids)
	return slices.DeleteFunc(slices.Compact(ids), func(id string) bool {
		_, known := w.parts[id]
		return id == w.s.NodeID || known || w.failed[id] != nil
	})
}

func (w *tracer) notes() (out []string) {
	for _, id := range slices.Sorted(maps.Keys(w.failed)) {
		out = append(out, fmt.Sprintf("the hops on %s are inferred and its network policy is unknown, because "+
			"querying that node failed: %v", w.s.node(id), w.failed[id]))
	}
	return append(out, w.s.tunnelNotes(w.paths)...)
}

// destination parses an address, or resolves a name as the sender's name server would. It returns at least one address.
// If the name has none, it returns a path that ends at the sender.
func (s *Sources) destination(from origin, to string, p lb.Protocol) ([]netip.AddrPort, string, *trace.Path, error) {
	host, portText := splitPort(to)
	port := uint64(0)
	if portText != "" {
		var err error
		if port, err = strconv.ParseUint(portText, 10, 16); err != nil || port == 0 {
			return nil, "", nil,
				api.Errorf(api.Invalid, "port %q is not a number from 1 to 65535", portText)
		}
	}
	if a, err := netip.ParseAddr(host); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(a.Unmap(), uint16(port))}, "", nil, nil
	}
	if from.task == nil {
		id, err := s.nodeID(host)
		if err != nil || !s.Nodes[id].DataPathAddr.IsValid() {
			return nil, "", nil, api.Errorf(api.NotFound,
				"no such node %q: only tasks can resolve service names, so use an IP address or a node name", host)
		}
		a := s.Nodes[id].DataPathAddr
		return []netip.AddrPort{netip.AddrPortFrom(a, uint16(port))}, fmt.Sprintf("node %s is at %s", host, a), nil, nil
	}
	addrs, reason, external := s.lookup(from.task, host)
	if reason != "" {
		at := s.node(s.NodeID) + "/" + from.name
		if external && from.policy.Egress != nil {
			return nil, "", new(traceExternalName(at, from.policy.Egress, host, p, uint16(port))), nil
		}
		return nil, "", &trace.Path{Verdict: trace.NoName, Reason: reason, At: at, Hops: []trace.Hop{
			{Where: at, Table: "names", Rule: host, Result: "no address"},
		}}, nil
	}
	return sameFamily(addrs, uint16(port)), fmt.Sprintf("%s resolves to %v", host, addrs), nil, nil
}

// sameFamily returns the port at the addresses that are of the first one's family. Those of the other family lead to
// the same tasks.
func sameFamily(addrs []netip.Addr, port uint16) (out []netip.AddrPort) {
	for _, a := range addrs {
		if a.Is4() == addrs[0].Is4() && len(out) < addrsMax {
			out = append(out, netip.AddrPortFrom(a, port))
		}
	}
	return out
}

// lookup resolves a name as the task's name server would. reason tells why there is no address, and is "" if there is
// one. external is set if no service or task has the name.
func (s *Sources) lookup(from *plan.Local, name string) (addrs []netip.Addr, reason string, external bool) {
	var networks, names []string
	for _, a := range from.Task.NetworksAttachments {
		networks = append(networks, a.Network.ID)
		if !a.Network.Spec.Ingress {
			names = append(names, s.network(a.Network.ID))
		}
	}
	addrs, known := zone.Build(s.Syncer.Desired().Zone).AddrsFor(
		zone.Client{Networks: networks, Service: from.Task.ServiceName}, name)
	switch {
	case known && len(addrs) > 0:
		return addrs, "", false
	case known:
		return nil, fmt.Sprintf("%q has no address, because it has no ready tasks", name), false
	}
	on := "not on any overlay network"
	if len(names) > 0 {
		on = "on " + strings.Join(names, ", ")
	}
	for _, e := range s.endpoints() {
		if e.Service != "" && (e.Service == name || e.Task == name) && !slices.Contains(names, e.Network) &&
			!s.ingress(e.Network) {
			return nil, fmt.Sprintf(
				"%q is on network %s, but %s is %s", name, e.Network, plan.TaskName(from.Task), on), false
		}
	}
	return nil, fmt.Sprintf("%s is %s, where the name %q is unknown: the query goes to an external DNS server",
		plan.TaskName(from.Task), on, name), true
}

// ingress reports whether a network is the ingress network.
func (s *Sources) ingress(name string) bool {
	for _, n := range s.Networks {
		if n.Spec.Name == name {
			return n.Spec.Ingress
		}
	}
	return false
}

// explain adds reasons to paths that fail, from data of the whole cluster that a node's own tables lack. to
// contains the addresses of the destination.
func (s *Sources) explain(
	ctx context.Context, from origin, protocol lb.Protocol, to []netip.AddrPort, paths []trace.Path,
) []trace.Path {
	on := map[string]bool{}
	if from.task != nil {
		for _, a := range from.task.Task.NetworksAttachments {
			on[s.network(a.Network.ID)] = true
		}
	}
	who := s.node(from.node)
	if from.outside {
		who = "the external client"
	}
	if from.name != "" {
		who = from.name
	}
	matches := s.servicesAt(to)
	for i := range paths {
		p := &paths[i]
		if svc := s.serviceWithoutBackend(*p); svc != nil {
			p.Reason = s.explainNoBackend(ctx, svc)
		}
		if p.Denial != nil && len(matches) > 1 { // an entry would open a service that the client may not mean
			p.Reason += fmt.Sprintf(": the name matches several services (%s), so use the full name of the "+
				"intended service", strings.Join(matches, ", "))
		} else if p.Denial != nil {
			p.Reason += ": " + s.adviceFor(from, *p, protocol)
			if p.Denial.Filter.Inherited {
				p.Reason += " (to open only this service, copy the network's label to the service and change it there)"
			}
		}
		// An overlay address on another network takes the default route, where the egress filter rejects it.
		leaves := p.Verdict == trace.LeftCluster || p.Denial != nil && p.Denial.Server == nil
		if p.OnLAN || !leaves && p.Verdict != trace.NoRoute {
			continue
		}
		owner, network := s.ownerOf(p.Dst.Addr())
		if s.isLAN(network) { // a sender does not have to be attached to a LAN
			network = ""
		}
		switch vacant := s.vacantService(p.Dst.Addr()); {
		case network != "" && !on[network]:
			p.Reason = fmt.Sprintf("%s is %s on network %s, and %s is not on that network", p.Dst.Addr(), owner,
				network, who)
		case vacant != nil && p.Denial == nil:
			p.Reason = fmt.Sprintf("%s is the address of service %s, which has no running task", p.Dst.Addr(),
				vacant.Spec.Name)
		case network == "" && p.Verdict == trace.NoRoute && onlyInternal(from.task):
			p.Reason = who + " is only on internal networks, which have no external connectivity"
		}
	}
	return paths
}

// onlyInternal reports whether all networks of a task are internal.
func onlyInternal(task *plan.Local) bool {
	return task != nil && len(task.Task.NetworksAttachments) > 0 &&
		!slices.ContainsFunc(task.Task.NetworksAttachments,
			func(a swarm.NetworkAttachment) bool { return !a.Network.Spec.Internal })
}

// ownerOf returns the owner and the network of an address on an overlay network, "" if it is on none.
func (s *Sources) ownerOf(a netip.Addr) (owner, network string) {
	for _, e := range s.endpoints() {
		if slices.Contains(e.Addrs, a) {
			return e.Task, e.Network
		}
	}
	for _, svc := range s.Services {
		for _, v := range svc.Endpoint.VirtualIPs {
			if v.Addr.Addr() == a {
				return "the virtual IP of " + svc.Spec.Name, s.network(v.NetworkID)
			}
		}
	}
	for _, n := range s.Networks {
		if n.IPAMOptions == nil {
			continue
		}
		for _, c := range n.IPAMOptions.Configs {
			if c.Subnet.Contains(a) {
				return "an unassigned address", n.Spec.Name
			}
		}
	}
	return "", ""
}

func mapKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
