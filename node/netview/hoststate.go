package netview

import (
	"context"
	"fmt"
	"net"
	"net/netip"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
	"shoal/dataplane/trace"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
	"shoal/overlay/vxlan"
)

// observe reads from the kernel what is not in the desired state: the node's own addresses and routes, the rules of
// other firewalls, and the listening ports.
func (s *Sources) observe(ctx context.Context) (observed, error) {
	o := observed{addrs: map[string][]netip.Prefix{}, listens: map[string][]trace.Listen{}}
	links, err := net.Interfaces()
	if err != nil {
		return o, fmt.Errorf("list the network interfaces: %w", err)
	}
	for _, l := range links {
		addrs, err := l.Addrs()
		if err != nil {
			return o, fmt.Errorf("list the addresses of %s: %w", l.Name, err)
		}
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil &&
				(p.Addr().Is4() || !p.Addr().IsLinkLocalUnicast()) {
				o.addrs[l.Name] = append(o.addrs[l.Name], p)
			}
		}
	}
	routes, err := rtnl.MainRoutes()
	if err != nil {
		return o, err
	}
	for _, r := range routes {
		o.routes = append(o.routes, trace.Route(r))
	}
	if o.rules, err = s.Syncer.HostRules(ctx); err != nil {
		return o, err
	}
	o.observeSockets("")
	for _, l := range s.Syncer.Locals() {
		o.observeSockets(l.Namespace)
	}
	o.down = downOnLAN(s.Syncer.Desired().Overlay.Sandboxes)
	return o, nil
}

// downOnLAN returns the guarded interfaces that cannot carry packets. The VRRP process enables and disables them, so
// the desired state does not contain that fact. An interface that cannot be read counts as down.
func downOnLAN(sandboxes []vxlan.Sandbox) map[vxlan.LinkID]bool {
	down := map[vxlan.LinkID]bool{}
	for _, sb := range sandboxes {
		for _, i := range sb.Interfaces {
			if i.LAN == "" {
				continue
			}
			var link *net.Interface
			err := netns.Do(sb.Namespace, func() (err error) {
				link, err = net.InterfaceByName(i.Name)
				return err
			})
			down[vxlan.LinkID{Namespace: sb.Namespace, Name: i.Name}] = err != nil || link.Flags&net.FlagRunning == 0
		}
	}
	return down
}

// observeSockets reads the listening ports of a namespace. After an error, such as for one that is gone, they are
// unknown.
func (o *observed) observeSockets(path string) {
	found, err := sockdiag.Listeners(path)
	if err != nil {
		return
	}
	o.listens[path] = []trace.Listen{}
	for _, socket := range found {
		l := trace.Listen{Protocol: lb.Protocol(socket.Protocol), Port: socket.At.Port()}
		if !socket.At.Addr().IsUnspecified() {
			l.Addr = socket.At.Addr()
		}
		o.listens[path] = append(o.listens[path], l)
	}
}
