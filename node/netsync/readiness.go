package netsync

import (
	"context"
	"net/netip"
	"slices"

	"shoal/control/api"
	"shoal/overlay/vxlan"
)

// Accepts reports whether the task accepts connections on all of the TCP ports. In a namespace of its own it must do so
// where other tasks reach it: at one of its addresses. In the node's own network its program may listen on loopback, on
// every address, or on the node's address only: no traffic is routed by this result.
func (s *Syncer) Accepts(ctx context.Context, t *api.Task, ports []uint16) bool {
	path, loopback := s.NamespacePath(t.ID), netip.AddrFrom4([4]byte{127, 0, 0, 1})
	var at []netip.Addr
	for _, a := range t.NetworksAttachments {
		for _, p := range s.Self().SupportedAddrs(a.Addresses) {
			at = append(at, p.Addr())
		}
	}
	if t.OnHost() {
		path, at = "", []netip.Addr{loopback, s.Self().LocalVTEP()}
	} else if len(at) == 0 {
		at = []netip.Addr{loopback}
	}
	return !slices.ContainsFunc(ports, func(port uint16) bool {
		return !slices.ContainsFunc(at, func(a netip.Addr) bool {
			return s.dials(ctx, path, netip.AddrPortFrom(a, port))
		})
	})
}

// UnreadConnections returns the number of clients that have connected to the task and from which its program has read
// nothing yet.
func (s *Syncer) UnreadConnections(taskID string) (int, error) {
	return s.cfg.Namespaces.UnreadConnections(s.NamespacePath(taskID))
}

// ProxiedConnections returns the number of connections that HTTP proxies have to the ports of the task. It returns 0
// after the removal of the task's ingress network, because no proxy can then finish or close a connection.
func (s *Syncer) ProxiedConnections(taskID string, ports []uint16) (int, error) {
	if !onIngress(s.Desired().Overlay, taskID) {
		return 0, nil
	}
	return s.cfg.Namespaces.ProxiedConnections(s.NamespacePath(taskID), ports)
}

func onIngress(desired vxlan.Desired, taskID string) bool {
	ingress := slices.IndexFunc(desired.Networks, func(n vxlan.Network) bool { return n.Balancer != nil })
	task := slices.IndexFunc(desired.Sandboxes, func(s vxlan.Sandbox) bool { return s.ID == taskID })
	return ingress >= 0 && task >= 0 && slices.ContainsFunc(desired.Sandboxes[task].Interfaces,
		func(i vxlan.Interface) bool { return i.NetworkID == desired.Networks[ingress].ID })
}

// dials reports whether a connection from inside the namespace is accepted.
func (s *Syncer) dials(ctx context.Context, namespace string, to netip.AddrPort) bool {
	conn, err := s.cfg.Namespaces.Dial(ctx, namespace, "tcp", to.String())
	return err == nil && conn.Close() == nil
}
