package dockerapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// addressCheck checks the static addresses, the macvlan and ipvlan networks and the outbound gateway of one service.
type addressCheck struct {
	*validate.Violations
	v        *store.View
	s        *api.Service
	networks []*api.Network
}

// newAddressCheck skips unknown networks, which attachmentRules rejects. self is "" for a new service.
func newAddressCheck(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec, self string) addressCheck {
	c := addressCheck{Violations: r, v: v, s: &api.Service{}}
	c.s.ID, c.s.Spec = self, *spec
	for _, a := range spec.TaskTemplate.Networks {
		if n, err := networkOf(v, a.Target); err == nil {
			c.networks = append(c.networks, n)
		}
	}
	return c
}

func serviceAddressRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec, self string) {
	c := newAddressCheck(r, v, spec, self)
	for _, addr := range labels.AddressesOf(spec.Labels) {
		r.Add("static address", []any{addr, c.s.HasOneTask(), spec.TaskTemplate.Networks}, c.checkStatic(addr))
	}
	for _, n := range c.networks {
		if api.IsLAN(&n.Network) {
			r.Add("LAN network", n.ID, c.checkLAN(n))
		}
	}
	if mac := labels.MACOf(spec.Labels); mac != "" {
		r.Add(labels.MACAddress, mac, c.checkMAC(mac))
	}
	if g := labels.GatewayOf(spec.Labels); g.Name != "" {
		r.Add("outbound gateway", g, labelError(labels.Outbound, c.checkGatewayExists(g)))
		r.Add(labels.Outbound, g, labelError(labels.Outbound, c.checkOutbound()))
	}
}

func labelError(label string, err error) error {
	if err == nil {
		return nil
	}
	return api.Errorf(api.Invalid, "label %s: %w", label, err)
}

func (c addressCheck) checkStatic(addr netip.Addr) error {
	i := slices.IndexFunc(c.networks, func(n *api.Network) bool {
		return slices.Contains(c.s.StaticAddrs(&n.Network), addr)
	})
	if i < 0 {
		return labelError(labels.Address, fmt.Errorf("no subnet of the service's networks contains %s: attach the "+
			"service to a network that was created with such a --subnet (ipam.config in a Compose file)", addr))
	}
	n := c.networks[i]
	sameFamily := func(other netip.Addr) bool { return other != addr && other.Is4() == addr.Is4() }
	isDNSRR := c.s.Spec.EndpointSpec != nil && c.s.Spec.EndpointSpec.Mode == swarm.ResolutionModeDNSRR
	err := alloc.CheckStaticAddr(n, addr)
	switch {
	case err != nil:
	case slices.ContainsFunc(c.s.StaticAddrs(&n.Network), sameFamily):
		err = fmt.Errorf("a service can have only one IPv4 and one IPv6 address on network %s", n.Spec.Name)
	case !c.s.HasOneTask() && api.IsLAN(&n.Network):
		err = fmt.Errorf("several tasks cannot share %s on the %s network %s: run one replica, or remove the "+
			"address, so that each task receives its own", addr, n.Spec.DriverConfiguration.Name, n.Spec.Name)
	case !c.s.HasOneTask() && isDNSRR:
		err = fmt.Errorf("several tasks can share %s only as a virtual IP: use the endpoint mode vip, or run one "+
			"replica", addr)
	default:
		return c.checkFree(n, addr)
	}
	return labelError(labels.Address, err)
}

// addressTakenError is the conflict with the holder of an address.
type addressTakenError struct {
	// addr is an IP address or a MAC address.
	addr, network, holder string
	// key identifies a holder that a deployer may not see.
	key api.Key
}

func (e *addressTakenError) Error() string {
	return fmt.Sprintf("the address %s on network %s is already used by %s: choose another address", e.addr, e.network,
		e.holder)
}

// hideAddressHolder removes the name of another stack's object from an error.
func hideAddressHolder(ctx context.Context, v *store.View, err error) error {
	taken, ok := errors.AsType[*addressTakenError](err)
	if !ok || taken.key.ID == "" || access.CallerOf(ctx).Sees(v, taken.key) {
		return err
	}
	return api.Errorf(api.Conflict, "%w", &addressTakenError{addr: taken.addr, network: taken.network,
		holder: "another stack"})
}

// checkFree accepts an address that its holder is giving up, because the allocator waits for that.
func (c addressCheck) checkFree(n *api.Network, addr netip.Addr) error {
	taken := func(holder string, key api.Key) error {
		return api.Errorf(api.Conflict, "%w", &addressTakenError{addr.String(), n.Spec.Name, holder, key})
	}
	service, task, _ := c.v.AddressHolders(n.ID, addr)
	for _, other := range c.v.ServicesByNetwork(n.ID) {
		static := other.StaticAddrs(&n.Network)
		keeps := other == service && asksFor(&other.Spec, n) &&
			!slices.ContainsFunc(static, func(a netip.Addr) bool { return a.Is4() == addr.Is4() })
		if other.ID != c.s.ID && (keeps || slices.Contains(static, addr)) {
			return taken("service "+other.Spec.Name, api.KeyOf(other))
		}
	}
	if task != nil && task.ShouldRun() && !slices.Contains(task.ServiceAddrs.Networks, n.ID) &&
		(task.Standalone() || task.ServiceID != c.s.ID) {
		return taken(alloc.DescribeTask(task), api.KeyOf(task))
	}
	if api.IsLAN(&n.Network) {
		if machine := alloc.MachineAddrs(c.v)[addr]; machine != "" {
			return taken(machine, api.Key{})
		}
	}
	return nil
}

func (c addressCheck) checkLAN(n *api.Network) error {
	network := "the " + n.Spec.DriverConfiguration.Name + " network " + n.Spec.Name
	for _, label := range []string{labels.AllowFrom, labels.AllowTo} {
		if c.s.Spec.Labels[label] != "" {
			return labelError(label, fmt.Errorf("network policy cannot be enforced on %s, whose traffic bypasses the "+
				"node: remove the label, or publish ports instead of joining that network", network))
		}
	}
	switch {
	case c.s.Spec.Labels[labels.Outbound] != "":
		return labelError(labels.Outbound, fmt.Errorf("the tasks send from their own addresses on %s: remove the "+
			"label, or leave that network", network))
	case !n.Spec.Internal && api.UsesHostPorts(&c.s.Spec):
		return api.Errorf(api.Invalid, "a service on %s cannot publish ports in host mode, because its replies do not "+
			"pass through the node: remove the ports, because clients reach all ports at the task's own address",
			network)
	}
	return nil
}

func (c addressCheck) checkMAC(mac string) error {
	macvlans := slices.DeleteFunc(slices.Clone(c.networks), func(n *api.Network) bool {
		return !api.IsLAN(&n.Network) || n.Spec.DriverConfiguration.Name != api.DriverMacvlan
	})
	if len(macvlans) != 1 || !c.s.HasOneTask() {
		return labelError(labels.MACAddress, errors.New("a MAC address requires one replica and exactly one macvlan "+
			"network: remove the MAC address"))
	}
	for _, other := range c.v.ServicesByNetwork(macvlans[0].ID) {
		if other.ID != c.s.ID && labels.MACOf(other.Spec.Labels) == mac {
			return api.Errorf(api.Conflict, "%w",
				&addressTakenError{mac, macvlans[0].Spec.Name, "service " + other.Spec.Name, api.KeyOf(other)})
		}
	}
	return nil
}

func (c addressCheck) checkGatewayExists(g labels.Gateway) error {
	if g.Floating {
		return checkAddressExists(c.v, g.Name)
	}
	if api.GatewayNode(g.Name, c.v.Nodes()) == nil {
		return fmt.Errorf("node %s not found: list the nodes with `docker node ls`, or use @%[1]s for a floating "+
			"address", g.Name)
	}
	return nil
}

func (c addressCheck) checkOutbound() error {
	switch {
	case api.OnHostNetwork(&c.s.Spec.TaskTemplate):
		return errors.New("tasks on the host network use their node's routes: remove the label, or the network host")
	case api.UsesHostPorts(&c.s.Spec):
		return errors.New("the replies of ports in host mode would leave through the gateway: publish the ports in " +
			"the routing mesh, which also preserves client addresses")
	}
	// A task could otherwise send from the address of a task that has no gateway.
	if nodes := nodesWithout(c.v, api.MissingBridgeFilter); nodes != "" {
		return fmt.Errorf("tasks can spoof addresses on some nodes: %s: use a kernel with CONFIG_NF_TABLES_BRIDGE on "+
			"those nodes, or remove them from the swarm", nodes)
	}
	return nil
}

// addressWarnings describes the start-first settings that a service's own address overrides.
func addressWarnings(v *store.View, spec *swarm.ServiceSpec) []string {
	c := newAddressCheck(nil, v, spec, "")
	i := slices.IndexFunc(c.networks, func(n *api.Network) bool { return c.s.LendsAddrs(&n.Network) })
	startsFirst := cmp.Or(spec.UpdateConfig, &swarm.UpdateConfig{}).Order == swarm.UpdateOrderStartFirst ||
		labels.Value(spec.Labels, labels.Move) == string(swarm.UpdateOrderStartFirst)
	if i < 0 || !startsFirst {
		return nil
	}
	return []string{fmt.Sprintf("start-first has no effect while the service has one replica, because two tasks "+
		"cannot share its address on network %s", c.networks[i].Spec.Name)}
}
