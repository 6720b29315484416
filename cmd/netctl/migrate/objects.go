package migrate

import (
	"bytes"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/transfer"
	"shoal/control/api"
)

const overlayDriver = "overlay"

// planMachines pairs the nodes of both swarms by their host names.
func (p *Plan) planMachines() {
	r := &p.machines
	if p.from.Remapped {
		r.Add(transfer.Stays, "dockerd runs with userns-remap, so its files have the wrong owners for Shoal: "+
			"redeploy the stacks on Shoal, and copy their data")
	}
	if why := gatewayClash(p.from.Host, p.to.Host); why != "" {
		r.Add(transfer.Stays, "%s", why)
	}
	if x, y := p.from.Swarm.Cluster, p.to.Swarm.Cluster; x != nil && y != nil && x.DataPathPort == y.DataPathPort {
		r.Add(transfer.Stays, "both swarms use the data path port %d: re-create the Shoal swarm with a different "+
			"--data-path-port",
			x.DataPathPort)
	}
	for _, old := range p.from.readyNodes() {
		name := hostname(old)
		n := find(p.nodes, func(n swarm.Node) bool { return hostname(n) == name })
		switch {
		case p.from.node(name).ID != old.ID:
			r.Add(transfer.Stays, "two nodes have the hostname %s, but nodes are matched by hostname: rename one of "+
				"the nodes", name)
		case n == nil:
			r.Add(transfer.Differs, "%s is not a ready Shoal node, so it will not run tasks or publish ports: join "+
				"it to the Shoal swarm",
				name)
		default:
			planNode(r, old, n)
		}
	}
}

// planNode gives a node of Shoal the labels that the machine has in the old swarm.
func planNode(r *transfer.Report, old swarm.Node, n *swarm.Node) {
	name, labels := hostname(old), map[string]string{}
	maps.Copy(labels, old.Spec.Labels)
	maps.Copy(labels, n.Spec.Labels)
	n.Spec.Labels = labels
	var kept []string
	for _, label := range sortedKeys(old.Spec.Labels) {
		if labels[label] == old.Spec.Labels[label] {
			kept = append(kept, label)
		} else {
			r.Add(transfer.Differs, "%s has a different value for label %s on Shoal, and keeps that value", name, label)
		}
	}
	if len(kept) > 0 {
		r.Add(transfer.Same, "%s, with the labels %s", name, strings.Join(kept, ", "))
	} else {
		r.Add(transfer.Same, "%s", name)
	}
	for _, label := range sortedKeys(old.Description.Engine.Labels) {
		if n.Description.Engine.Labels[label] != old.Description.Engine.Labels[label] {
			r.Add(transfer.Differs, "%s lacks the engine label %s on Shoal: add it to \"labels\" in "+
				"/etc/shoal/daemon.json", name,
				label)
		}
	}
	if old.Spec.Role != n.Spec.Role {
		r.Add(transfer.Differs, "%s is a %s on dockerd but a %s on Shoal: change the role with netctl node promote "+
			"or demote", name,
			old.Spec.Role,
			n.Spec.Role)
	}
	switch old.Spec.Availability {
	case n.Spec.Availability:
	case swarm.NodeAvailabilityDrain:
		n.Spec.Availability = swarm.NodeAvailabilityDrain
		r.Add(transfer.Same, "%s is drained, and will also be drained on Shoal", name)
	default:
		r.Add(transfer.Differs, "%s has availability %s on dockerd but %s on Shoal: change it with netctl node "+
			"update --availability",
			name, old.Spec.Availability, n.Spec.Availability)
	}
}

// gatewayClash says why the tasks of both daemons cannot run on one machine, "" if they can. dockerd gives out the
// lowest addresses of a bridge first, so Shoal's may have its upper part: the longer prefix wins the route.
func gatewayClash(theirs, own *transfer.Host) string {
	bridge := own.Network(network.NetworkBridge)
	if bridge == nil {
		return ""
	}
	for _, gateway := range transfer.SubnetsOf(bridge) {
		for _, n := range theirs.Networks {
			clashes := func(s netip.Prefix) bool { return gatewaySubnet.Overlaps(s) && gateway.Contains(s.Addr()) }
			if n.Driver == network.NetworkBridge && slices.ContainsFunc(transfer.SubnetsOf(&n), clashes) {
				return "dockerd's network " + n.Name + " overlaps the subnet of Shoal's gateway bridge, " +
					gateway.String() +
					": start shoald on each node with --gateway-subnet=172.18.128.0/17"
			}
		}
	}
	return ""
}

// sharedNetworks returns the names of the overlay networks of a service, on which others can find it.
func (s *Swarm) sharedNetworks(spec swarm.ServiceSpec) (names []string) {
	for _, a := range spec.TaskTemplate.Networks {
		if n := s.networkOf(a.Target); n != nil && n.Driver == overlayDriver {
			names = append(names, n.Name)
		}
	}
	return names
}

// planNetwork lets an overlay network keep its subnets: they are in namespaces, so both swarms can have them.
func (p *Plan) planNetwork(r *transfer.Report, n *network.Network) {
	there := p.to.Network(n.Name)
	switch {
	case api.HasParent(n.Driver):
		// The subnets are in each node's config-only network, which the manager does not report. Both swarms would also
		// assign addresses from the same ranges while the old tasks run.
		r.Add(transfer.Stays, "network %s uses the driver %s, and both swarms would assign the same addresses on your "+
			"LAN: remove its services from Docker Swarm, create the network on Shoal with --scope swarm, and deploy "+
			"the services there", n.Name, n.Driver)
		return
	case n.Driver != overlayDriver:
		r.Add(transfer.Stays, "network %s uses the driver %s, which Shoal does not support for services: use an "+
			"overlay network or the host network", n.Name, n.Driver)
		return
	case there != nil && there.Driver != overlayDriver:
		r.Add(transfer.Stays, "Shoal already has a %s network named %s: remove that network", there.Driver, n.Name)
		return
	case there != nil && slices.Equal(transfer.SubnetsOf(there), transfer.SubnetsOf(n)):
		r.Add(transfer.Same, "network %s %v, which already exists on Shoal", n.Name, transfer.SubnetsOf(n))
		return
	case there != nil:
		r.Add(transfer.Differs, "network %s already exists on Shoal, and keeps its subnets %v", n.Name,
			transfer.SubnetsOf(there))
		return
	}
	create := client.NetworkCreateOptions{Driver: overlayDriver, EnableIPv6: new(n.EnableIPv6), Internal: n.Internal,
		Attachable: n.Attachable, Labels: n.Labels, Options: map[string]string{}}
	for _, option := range sortedKeys(n.Options) {
		switch option {
		case api.VNIOption: // Shoal chooses its own VXLAN IDs
		case "encrypted":
			create.Options[option] = "" // dockerd encrypts whatever the value is
			r.Add(transfer.Differs, "network %s will be encrypted with WireGuard: open 7947/udp and 7948/udp between "+
				"the nodes", n.Name)
		case api.MTUOption:
			create.Options[option] = n.Options[option]
		default:
			r.Add(transfer.Differs, "network %s loses the unsupported option %s", n.Name, option)
		}
	}
	taken := []netip.Prefix{gatewaySubnet}
	for _, other := range p.to.Networks {
		if other.Driver == overlayDriver {
			taken = append(taken, transfer.SubnetsOf(&other)...)
		}
	}
	if slices.ContainsFunc(transfer.SubnetsOf(n), func(s netip.Prefix) bool {
		return slices.ContainsFunc(taken,
			s.Overlaps)
	}) {
		r.Add(transfer.Differs, "network %s gets new subnets, because Shoal already uses %v (service names and "+
			"aliases are kept)",
			n.Name,
			transfer.SubnetsOf(n))
	} else {
		create.IPAM = &network.IPAM{Config: n.IPAM.Config}
		r.Add(transfer.Same, "network %s %v", n.Name, transfer.SubnetsOf(n))
	}
	p.networks[n.Name] = create
}

// originLabel has the id that a secret has in dockerd's swarm. Nobody can read a secret to compare it.
const originLabel = "netctl.migrate.from"

func (p *Plan) planSecret(r *transfer.Report, name string) {
	s, there := p.from.secret(name), p.to.secret(name)
	switch {
	case s == nil:
		r.Add(transfer.Stays, "secret %s no longer exists: run the command again", name)
	case there != nil && there.Spec.Labels[originLabel] == s.ID:
		r.Add(transfer.Same, "secret %s, which already exists on Shoal", name)
	case there != nil:
		r.Add(transfer.Differs, "secret %s already exists on Shoal and is used as it is, because secret contents "+
			"cannot be compared", name)
	case s.Spec.Driver != nil || s.Spec.Templating != nil:
		r.Add(transfer.Stays, "secret %s uses a driver or a template, so its stored value cannot be copied: create a "+
			"secret with this name on Shoal", name)
	default:
		p.secrets[name] = *s
		r.Add(transfer.Same, "secret %s", name)
	}
}

func (p *Plan) planConfig(r *transfer.Report, name string) {
	c, there := p.from.config(name), p.to.config(name)
	switch {
	case c == nil:
		r.Add(transfer.Stays, "config %s no longer exists: run the command again", name)
	case there == nil:
		p.configs[name] = *c
		r.Add(transfer.Same, "config %s", name)
	case bytes.Equal(c.Spec.Data, there.Spec.Data):
		r.Add(transfer.Same, "config %s, which already exists on Shoal", name)
	default:
		r.Add(transfer.Stays, "Shoal already has a config %s with different content: remove that config", name)
	}
}

// planUnused plans the networks, secrets and configs that no service has which moves.
func (p *Plan) planUnused() {
	used := map[[2]string]bool{{"secret", senderName}: true}
	for _, m := range p.services {
		if m.old == nil && !m.there {
			continue // whoever creates it on Shoal needs its objects
		}
		s := p.from.service(m.name)
		for _, name := range p.from.sharedNetworks(s.Spec) {
			used[[2]string{"network", name}] = true
		}
		if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
			for _, ref := range c.Secrets {
				used[[2]string{"secret", ref.SecretName}] = true
			}
			for _, ref := range c.Configs {
				used[[2]string{"config", ref.ConfigName}] = true
			}
		}
	}
	for _, n := range p.from.Networks {
		if n.Scope == "swarm" && !n.Ingress && !used[[2]string{"network", n.Name}] {
			p.planNetwork(&p.rest, &n)
		}
	}
	for _, s := range p.from.Secrets {
		if !used[[2]string{"secret", s.Spec.Name}] {
			p.planSecret(&p.rest, s.Spec.Name)
		}
	}
	for _, c := range p.from.Configs {
		if !used[[2]string{"config", c.Spec.Name}] {
			p.planConfig(&p.rest, c.Spec.Name)
		}
	}
}

// gatewaySubnet is the usual subnet of Shoal's gateway bridge, which no overlay network may overlap.
var gatewaySubnet = netip.MustParsePrefix("172.18.0.0/16")
