package plan

import (
	"net/netip"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/lb"
	"shoal/overlay/fastpath"
)

// direct returns the ports of the routing mesh whose answers may go straight to the client, and the local tasks behind
// them.
func (c *compiler) direct() (d fastpath.DirectReturn) {
	if c.ingress == nil {
		return d
	}
	tasks := map[string][]netip.Addr{} // by service
	for _, l := range c.in.Local {
		for _, a := range l.Task.NetworksAttachments {
			if a.Network.ID == c.ingress.ID && len(a.Addresses) > 0 && a.Addresses[0].Addr().Is4() {
				tasks[l.Task.ServiceID] = append(tasks[l.Task.ServiceID], a.Addresses[0].Addr())
			}
		}
	}
	for _, p := range c.meshPorts {
		if !c.returnsDirectly(p) {
			continue
		}
		port := fastpath.ProtocolPort{Protocol: lb.Protocol(p.port.Protocol).Number(),
			Port: uint16(p.port.PublishedPort)}
		d.Ports = append(d.Ports, port)
		for _, addr := range tasks[p.service.ID] {
			d.Tasks = append(d.Tasks,
				fastpath.DirectTask{Published: port, At: netip.AddrPortFrom(addr, uint16(p.port.TargetPort))})
		}
	}
	return d
}

// returnsDirectly reports whether direct return is wanted for a port, and possible.
func (c *compiler) returnsDirectly(p meshPort) bool {
	settings := c.settings(p.service)
	wanted := settings.Return == labels.ReturnDirect || settings.Return == "" && c.in.Self.DirectReturn
	// Direct return lets a task send packets to any address without passing its egress rules.
	restricted := labels.EgressPolicy(p.service.Spec.Labels) != nil
	// It also applies only to clients of a node's data path address.
	if len(c.onlyFloating(p)) > 0 {
		return false
	}
	return wanted && !settings.SNAT && !restricted && api.CheckDirectReturn(p.port, c.meshPortsOf(p.service)) == nil
}
