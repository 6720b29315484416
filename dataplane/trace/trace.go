package trace

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/dataplane/ruleset"
)

// hopsMax limits the hops of a path, because the desired state may contain a loop.
const hopsMax = 64

// pathsMax limits the number of paths, because balancers in a row multiply them.
const pathsMax = 256

// Trace returns every path that the packet may take: one, or if it is balanced, one for each eligible backend, in the
// order of the backends.
func Trace(w World, p Packet) []Path {
	t := &tracer{world: w}
	from := t.namespace(p.Node, p.Namespace)
	start := walk{src: p.Src, dst: p.Dst, proto: p.Protocol}
	if from == nil {
		t.end(start, Unknown, fmt.Sprintf("node %q has no known namespace %q", p.Node, p.Namespace))
		return t.paths
	}
	start.at, t.sender = from, from
	if !p.FromOutside {
		t.send(start)
	} else if !t.enterLAN(start) {
		start.called = lb.Frontend{Addr: p.Dst.Addr(), Port: p.Dst.Port(), Protocol: p.Protocol}
		t.arrive(start)
	}
	return t.paths
}

type tracer struct {
	world  World
	sender *Namespace
	paths  []Path
}

// walk is the state of one packet on its way. It is copied where paths separate.
type walk struct {
	at         *Namespace
	src        netip.Addr
	dst        netip.AddrPort
	proto      lb.Protocol
	in         string         // the link by which it entered the namespace; "" from the outside or an overlay network
	by         string         // the same, for the outside too if it is known
	entry      netip.AddrPort // dst before this namespace forwarded it, if it did
	called     lb.Frontend    // what a client outside has called
	hops       []Hop
	balanced   bool // a backend was chosen in this namespace
	masquerade bool // the balanced flow gets the namespace's own source address
	loopback   bool // it was sent to a loopback address
	sent       bool // the namespace itself sends it
	published  bool // it has passed a published port
	onLAN      bool // as in Path
	snat       *snat
	// egress is the sender's filter, while the packet is between the task and its node.
	egress *netpolicy.Filter
	denial *Denial
}

func (n *Namespace) where() string {
	switch {
	case n.Name != "":
		return n.Node + "/" + n.Name
	case n.Path != "":
		return n.Node + "/" + n.Path
	}
	return n.Node
}

// addHop returns the walk with one more hop.
func (w walk) addHop(table, rule, result string) walk {
	w.hops = append(slices.Clip(w.hops), Hop{Where: w.at.where(), Table: table, Rule: rule, Result: result})
	return w
}

func (t *tracer) end(w walk, v Verdict, reason string) {
	if len(t.paths) >= pathsMax {
		return
	}
	p := Path{Hops: w.hops, Verdict: v, Reason: reason, Src: w.src, Dst: w.dst, Denial: w.denial, OnLAN: w.onLAN}
	if w.at != nil {
		p.At = w.at.where()
	}
	t.paths = append(t.paths, p)
}

func (t *tracer) namespace(node, path string) *Namespace {
	for i := range t.world.Namespaces {
		if n := &t.world.Namespaces[i]; n.Node == node && n.Path == path {
			return n
		}
	}
	return nil
}

// send follows a packet that a process of the namespace sends: it needs a route first, then it is translated, then
// balanced.
func (t *tracer) send(w walk) {
	w.sent = true
	w.noteUnmodeled(w.at)
	if !w.src.IsValid() && !w.at.owns(w.dst.Addr()) {
		link, route, ok := w.at.route(w.dst.Addr())
		if !ok {
			reason := fmt.Sprintf("%s has no route to %s: they share no network", w.at.where(), w.dst.Addr())
			if i := slices.IndexFunc(w.at.Interfaces, func(i Interface) bool { return i.Down }); i >= 0 {
				reason, w.onLAN = downReason(w.at, w.at.Interfaces[i]), true
			}
			t.end(w.addHop(routes, "none", "to "+w.dst.Addr().String()), NoRoute, reason)
			return
		}
		w.src = w.at.source(link, route, w.dst.Addr())
	} else if !w.src.IsValid() {
		w.src = w.dst.Addr()
	}
	for _, r := range w.at.Firewall.Redirects {
		if r.Protocol == w.proto && r.From == w.dst {
			table := natMap("redirect", r.To.Addr())
			if w.at.Firewall.Untracked {
				table = "netdev " + hostfirewall.RedirectTable
			}
			w = w.addHop(table, fmt.Sprintf("redirect %s/%s", r.From, r.Protocol), "to "+r.To.String())
			w.dst = r.To
			break
		}
	}
	w.loopback = w.dst.Addr().IsLoopback()
	t.translate(w)
}

// arrive follows a packet that enters the namespace by a link.
func (t *tracer) arrive(w walk) {
	w.sent, w.entry = false, netip.AddrPort{}
	if w.by = w.in; w.by == "" {
		w.by, _ = w.at.externalLink(w.dst.Addr())
	}
	if len(w.hops) >= hopsMax {
		t.end(w, Dropped, "the desired state contains a forwarding loop")
		return
	}
	if rule, reason := w.dropRule(); reason != "" {
		t.end(w.addHop(natTable+" guard", rule, "dropped"), Dropped, reason)
		return
	}
	w.noteUnmodeled(w.at)
	arriving, _ := ruleset.AroundNAT(w.at.Rules)
	if !t.filtered(&w, arriving, ruleset.Ingress, "") && !t.filtered(&w, arriving, ruleset.Prerouting, "") &&
		!t.deniedEgress(&w) {
		t.translate(w)
	}
}

// translate applies forwarded ports, then passes the packet to the balancer.
func (t *tracer) translate(w walk) {
	if w.at.owns(w.dst.Addr()) {
		for _, f := range w.at.Firewall.PortMappings {
			if f.Protocol == w.proto && f.Port == w.dst.Port() && f.Covers(w.dst.Addr()) &&
				w.at.forwards(w.dst.Addr(), f.To.Addr()) {
				table := "forward"
				if f.ListenAddr.IsValid() {
					table = "redirect"
				}
				w = w.addHop(natMap(table, f.To.Addr()),
					fmt.Sprintf("forward %d/%s%s", f.Port, f.Protocol, named(f.Name)), "to "+f.To.String())
				w.entry, w.dst, w.published = w.dst, f.To, true
				break
			}
		}
	}
	t.balance(w)
}

// forwards reports whether a port that is forwarded to the address to is also forwarded at the local address at. Both
// must be of the same family. At ::1, the target must not be behind a masqueraded bridge.
func (n *Namespace) forwards(at, to netip.Addr) bool {
	if at != netip.IPv6Loopback() {
		return at.Is4() == to.Is4()
	}
	return to.Is6() && !slices.ContainsFunc(n.Firewall.Masquerade,
		func(e hostfirewall.Egress) bool { return e.Source.Contains(to) })
}

// balance follows the packet to each backend that the frontend may choose.
func (t *tracer) balance(w walk) {
	s, ok := w.at.service(w.dst, w.proto)
	if !ok {
		t.forward(w)
		return
	}
	rule := "frontend " + s.Frontend.String() + named(s.Name)
	table := cmp.Or(w.at.Tables.Frontend(s.Frontend, w.proto), w.at.Balancer)
	eligible := s.Eligible()
	if w.proto == Ping && w.at.Tables.Ping != "" && (len(eligible) > 0 || !w.at.Tables.PingNeedsBackend) {
		w = w.addHop(w.at.Tables.Ping, rule, "replies to the ping")
		w.dst = netip.AddrPortFrom(loopback(w.dst.Addr()), 0)
		t.end(w, Delivered, "the load balancer replies to pings, which do not reach a task")
		return
	}
	if len(eligible) == 0 {
		reason := fmt.Sprintf("service %s has no backend", s.Frontend)
		if n := len(s.Backends); n > 0 {
			reason = fmt.Sprintf("all %d backends of service %s are draining", n, s.Frontend)
		}
		verdict := Refused
		if w.sent && w.proto != lb.TCP { // see netfilter.RefuseExprs
			verdict = Dropped
		}
		t.end(w.addHop(table, rule, NoBackend), verdict, reason)
		return
	}
	for i, b := range eligible {
		next := w.addHop(table, rule, fmt.Sprintf("%s selects %s%s, %d of %d", algorithm(s), b, named(b.Task), i+1,
			len(eligible)))
		port := w.dst.Port()
		if b.Port != 0 {
			port = b.Port
		}
		next.dst = netip.AddrPortFrom(b.Addr, port)
		next.masquerade, next.balanced = masquerades(w.at, s, w.src), true
		t.forward(next)
	}
}

// masquerades reports whether a balanced flow gets the namespace's own source address.
func masquerades(n *Namespace, s lb.Service, src netip.Addr) bool {
	return s.Masquerade || n.Firewall.NeedsSNAT(src, hostfirewall.Port{Protocol: s.Protocol, Number: s.Port}) ||
		slices.ContainsFunc(n.Balance.MasqueradeFrom, func(p netip.Prefix) bool { return p.Contains(src) })
}

func algorithm(s lb.Service) lb.Algorithm {
	if s.Algorithm == "" {
		return lb.RoundRobin
	}
	return s.Algorithm
}

func named(name string) string {
	if name == "" {
		return ""
	}
	return " (" + name + ")"
}

// service returns the service for a destination. A frontend of one port wins over the frontend of every port.
func (n *Namespace) service(dst netip.AddrPort, p lb.Protocol) (lb.Service, bool) {
	var all lb.Service
	found := false
	for _, s := range n.Balance.Services {
		if s.Addr != dst.Addr() {
			continue
		}
		if s.Protocol == p && s.Port == dst.Port() && p != lb.Any {
			return *s, true
		}
		if s.Protocol == lb.Any {
			all, found = *s, true
		}
	}
	return all, found
}

// forward delivers the packet if the address is the namespace's own, or else follows the route.
func (t *tracer) forward(w walk) {
	if _, translated := ruleset.AroundNAT(w.at.Rules); t.filtered(&w, translated, ruleset.Prerouting, "") {
		return
	}
	if w.at.owns(w.dst.Addr()) {
		if !t.closedAtFloating(w) && !t.filtered(&w, w.at.Rules, ruleset.Input, "") && !t.deniedInbound(&w) {
			t.deliver(w)
		}
		return
	}
	link, route, ok := w.at.route(w.dst.Addr())
	if t.forwardOutbound(&w, link) {
		return
	}
	if !ok {
		t.end(w.addHop(routes, "none", "to "+w.dst.Addr().String()), NoRoute,
			fmt.Sprintf("%s has no route to %s", w.at.where(), w.dst.Addr()))
		return
	}
	if link.Name != "" && link.Name == w.at.Firewall.ReplyOnlyLink {
		t.end(w.addHop("ingress network", "only replies can use "+link.Name, "dropped"), Dropped,
			"tasks cannot connect over the ingress network: use a published port, or a shared overlay network")
		return
	}
	if t.filteredLeaving(&w, link.Name) {
		return
	}
	w = t.applyMasquerade(w, link, route)
	next := w.dst.Addr()
	if route.Via.IsValid() {
		next = route.Via
	}
	if link.HasPeer {
		t.crossLink(w.addHop(routes, route.String(), "to the peer interface"), link)
		return
	}
	if link.Parent != "" {
		t.forwardMacvlan(w, link, route, next)
		return
	}
	if via := t.tunnel(w.at.Node, func(via Tunnel) bool { return via.Addr == next }); via != nil && w.at.Path == "" {
		t.forwardTunnel(w, via)
		return
	}
	if link.Network == "" {
		t.forwardOutside(w, route, next)
		return
	}
	t.forwardOverlay(w, link, next)
}

// answersItself returns the node of the task that the packet goes to, if that uses direct return.
func (t *tracer) answersItself(w walk, link Interface) (node string, direct bool) {
	if !slices.Contains(w.at.Direct.Frontends, w.called) {
		return "", false
	}
	for _, n := range t.world.Networks {
		at := slices.IndexFunc(n.Peers, func(p Peer) bool { return p.Addr == w.dst.Addr() })
		if n.Node == w.at.Node && n.ID == link.Network && at >= 0 {
			return n.Peers[at].VTEPNode, slices.Contains(w.at.Direct.VTEPs, n.Peers[at].VTEP)
		}
	}
	return "", false
}

// applyMasquerade replaces the source address if the namespace masquerades the packet.
func (t *tracer) applyMasquerade(w walk, link Interface, route Route) walk {
	if w.snat != nil {
		return w.applySNAT(w.at.source(link, route, w.dst.Addr()))
	}
	why, table := "", natTable+" postrouting"
	switch {
	case w.masquerade:
		why, table = "load-balanced connection", cmp.Or(w.at.Tables.Masquerade, w.at.Balancer)
	case w.loopback && !w.dst.Addr().IsLoopback():
		why = "loopback source"
	}
	published := hostfirewall.Port{Protocol: w.proto, Number: w.entry.Port()}
	if !w.balanced && w.at.Firewall.NeedsSNAT(w.src, published) {
		why, table = "client is in the task's subnet", "inet "+hostfirewall.SNATTable+" postrouting"
	}
	for _, e := range w.at.Firewall.Masquerade {
		if e.Source.Contains(w.src) && link.Name != e.Bridge {
			why = "egress from " + e.Source.String()
		} else if e.Source.Contains(w.src) && w.entry.IsValid() {
			why = "published port on the client's own bridge"
		}
	}
	own := w.at.source(link, route, w.dst.Addr())
	for _, s := range w.at.Firewall.LoopbackSNAT {
		if w.loopback && w.proto == lb.TCP && slices.Contains(s.To, w.dst) {
			own = s.Source
		}
	}
	if source := w.floatingSource(); source.IsValid() {
		own, why, table = source, "local client of a floating address", natTable+" floating_sources"
	}
	keeps := w.balanced && !w.masquerade && !(w.src.IsValid() && w.at.owns(w.src))
	w.masquerade, w.loopback, w.balanced = false, false, false
	if keeps && why == "" {
		source := "the client's address"
		if w.src.IsValid() {
			source = "source " + w.src.String()
		}
		if node, direct := t.answersItself(w, link); direct {
			return w.addHop("", source+" is preserved", node+" replies to the client (direct return)")
		}
		return w.addHop("", source+" is preserved", "the reply returns through "+w.at.Node)
	}
	if why == "" || !own.IsValid() || own == w.src {
		return w
	}
	from := w.src
	w.src = own
	if !from.IsValid() {
		return w.addHop(table, "masquerade: "+why, "source becomes "+own.String())
	}
	return w.addHop(table, "masquerade: "+why, fmt.Sprintf("source %s becomes %s", from, own))
}

func (t *tracer) deliver(w walk) {
	end := func(result string, v Verdict, reason string) {
		t.end(w.addHop("sockets", "local address", result), v, reason)
	}
	switch {
	case w.proto == Ping:
		end("replies to the ping", Delivered, "")
		return
	case w.at.StandsBy && w.proto == lb.TCP:
		end("starts the standby task and waits until it listens", Delivered, "")
		return
	case w.at.Holds && w.proto == lb.TCP && !w.dst.Addr().IsLoopback():
		end("waits until the replacement task is ready", Delivered, "")
		return
	case w.proto == lb.SCTP && w.at.Path != "":
		end("delivered to "+w.dst.String()+" (SCTP listeners are not checked)", Delivered, "")
		return
	case w.at.Listens == nil || slices.ContainsFunc(w.at.Listens,
		func(l Listen) bool { return l.takes(w.dst, w.proto) }):
		end("delivered to "+w.dst.String(), Delivered, "")
		return
	}
	port := fmt.Sprintf("%d/%s", w.dst.Port(), w.proto)
	for _, l := range w.at.Listens {
		if l.Protocol == w.proto && l.Port == w.dst.Port() {
			end("no listener", Refused, fmt.Sprintf("in %s, port %s is bound only to %s, not to %s",
				w.at.where(), port, l.Addr, w.dst.Addr()))
			return
		}
	}
	reason := fmt.Sprintf("no process is listening on %s in %s", port, w.at.where())
	if w.at.Path == "" && w.at.Name == "" {
		reason += ", and no service publishes that port"
	}
	end("no listener", Refused, reason)
}
