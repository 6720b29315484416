package dockerapi

import (
	"context"
	"errors"
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// needsIngress reports whether the service has a port in the routing mesh, or uses the HTTP proxy.
func needsIngress(spec *swarm.ServiceSpec) bool {
	return api.InRoutingMesh(spec.EndpointSpec) && spec.EndpointSpec.Mode != swarm.ResolutionModeDNSRR ||
		labels.UsesProxy(spec.Labels)
}

func checkIngress(v *store.View, spec *swarm.ServiceSpec) error {
	if needsIngress(spec) && v.IngressNetwork() == nil {
		return api.Errorf(api.Invalid, "service needs ingress network, but no ingress network is present")
	}
	return nil
}

// portRules refuses a published port that the nodes or another service use. Several services may have the same host
// port, because the scheduler keeps their tasks on different nodes.
func portRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec, self string) {
	if spec.EndpointSpec == nil {
		return
	}
	wanted := map[api.PortKey]swarm.PortConfigPublishMode{}
	for _, p := range spec.EndpointSpec.Ports {
		if p.PublishedPort != 0 {
			wanted[api.PortKeyOf(p)] = p.PublishMode
		}
	}
	if len(wanted) == 0 {
		return
	}
	reservedPortRules(r, v, wanted)
	openPortRules(r, v, wanted, self)
	asked := &api.Service{}
	asked.ID, asked.Spec.EndpointSpec, asked.Spec.Labels = self, spec.EndpointSpec, spec.Labels
	err := v.CheckPorts(asked)
	if err != nil && len(settingsOf(spec.Labels).FloatingNames()) > 0 {
		err = fmt.Errorf("%w: services can share a port of the routing mesh only if the label %s restricts them to "+
			"different floating addresses", err, labels.Publish)
	}
	r.Add("taken ports", spec.EndpointSpec.Ports, err)
}

// hideOwner returns err, without the name of the service that uses a port or an address if the caller may not see that
// service.
func hideOwner(ctx context.Context, v *store.View, err error) error {
	taken, is := errors.AsType[*api.PortTakenError](err)
	if !is {
		return hideAddressHolder(ctx, v, err)
	}
	if access.CallerOf(ctx).Sees(v, api.Key{Kind: api.KindService, ID: taken.ServiceID}) {
		return err
	}
	return api.Errorf(api.Invalid, "port '%d' is already in use by a service in another stack", taken.Port)
}

// reservedPortRules refuses the ports that the swarm itself needs on every node.
func reservedPortRules(r *validate.Violations, v *store.View, wanted map[api.PortKey]swarm.PortConfigPublishMode) {
	for _, p := range api.ReservedPorts(v.Cluster().Ports(), v.Nodes()) {
		if _, conflict := wanted[p.Key()]; conflict {
			r.Add("reserved ports", p.Port, api.Errorf(api.Invalid, "port '%d' cannot be published: the swarm uses "+
				"%d/%s for %s: choose another port", p.Port, p.Port, p.Protocol, p.For))
		}
	}
}

// openPortRules refuses a port for the routing mesh that a task of another service has on its host although the
// service does not name it: the scheduler has chosen its number.
func openPortRules(r *validate.Violations, v *store.View, wanted map[api.PortKey]swarm.PortConfigPublishMode,
	self string) {
	open := map[api.PortKey]bool{}
	for p, mode := range wanted {
		if mode != swarm.PortConfigPublishModeHost && api.HostPorts.Contains(p.Port) {
			open[p] = true
		}
	}
	if len(open) == 0 {
		return
	}
	for _, t := range v.Tasks() {
		for _, p := range t.Ports {
			if t.ServiceID != self && t.Alive() && api.InHostMode(p) &&
				open[api.PortKeyOf(p)] {
				r.Add("open ports", p.PublishedPort, &api.PortTakenError{Port: p.PublishedPort,
					ServiceID: t.ServiceID, ServiceName: t.ServiceName, How: "a host-published"})
			}
		}
	}
}
