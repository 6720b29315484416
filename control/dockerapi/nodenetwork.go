package dockerapi

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// networkOf finds the network that a service asks for: one of the cluster, or one that every node has. For an unknown
// network the status is 500, as in Docker, because tools rely on that.
func networkOf(v *store.View, ref string) (*api.Network, error) {
	if n := api.PredefinedNetwork(ref); n != nil {
		return n, nil
	}
	if isBridge(ref) {
		return nil, api.Errorf(api.Unimplemented, "services on the bridge network are not supported by this version: "+
			"remove --network bridge. Tasks without a network already have outbound access through a bridge on "+
			"their node")
	}
	n, err := store.Find[*api.Network](v, ref)
	if api.KindOf(err) == api.NotFound {
		return nil, api.Errorf(api.Internal, "network %s not found", ref)
	}
	return n, err
}

// inspectNodeNetwork returns a network that every node has, in the form of a cluster network. The docker CLI asks for
// it to get the id that it puts into a service (docker/cli, cli/command/service/opts.go). No list contains it. The
// bridge is returned too, although services cannot be on it: the managers' error for such a service then says what to
// do instead. For any other name inspectNodeNetwork returns the error missing.
func inspectNodeNetwork(ref string, missing error) (network.Inspect, error) {
	if n := api.PredefinedNetwork(ref); n != nil {
		return showNetwork(n), nil
	}
	if !isBridge(ref) {
		return network.Inspect{}, missing
	}
	n := &api.Network{}
	n.ID, n.Spec.Name = api.PredefinedNetworkID(network.NetworkBridge), network.NetworkBridge
	n.Spec.DriverConfiguration = &swarm.Driver{Name: network.NetworkBridge}
	return showNetwork(n), nil
}

func isBridge(ref string) bool {
	return ref == network.NetworkBridge || ref == api.PredefinedNetworkID(network.NetworkBridge)
}

// addNodeNetworks returns the operations that add the nodes' own networks in the spec to the cluster's state, unless an
// earlier service has already added them.
func addNodeNetworks(v *store.View, spec *swarm.ServiceSpec) (ops []api.Op) {
	for _, a := range spec.TaskTemplate.Networks {
		if n := api.PredefinedNetwork(a.Target); n != nil && v.Network(n.ID) == nil {
			ops = append(ops, api.Create(n))
		}
	}
	return ops
}

// addsNodeNetwork reports whether the operations add a network that every node has to the cluster's state.
func addsNodeNetwork(ops []api.Op) bool {
	return slices.ContainsFunc(ops, func(op api.Op) bool {
		n, is := op.Object.(*api.Network)
		return is && n.Predefined
	})
}

// nodeNetworkOf returns the name of the nodes' own network that the service is on, "" without one.
func nodeNetworkOf(spec *swarm.ServiceSpec) string {
	for _, a := range spec.TaskTemplate.Networks {
		if n := api.PredefinedNetwork(a.Target); n != nil {
			return n.Spec.Name
		}
	}
	return ""
}

// nodeNetworkRules refuses settings that cannot work for a service on host or none, whose tasks have no address of
// their own. Docker accepts most of them, and then the tasks fail or nothing answers (moby,
// daemon/libnetwork/docs/spec/swarm-networking.md).
func nodeNetworkRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec) {
	name := nodeNetworkOf(spec)
	if name == "" {
		return
	}
	var others []string
	for _, a := range spec.TaskTemplate.Networks {
		if n, err := networkOf(v, a.Target); err == nil && n.Spec.Name != name {
			others = append(others, n.Spec.Name)
		}
	}
	if len(others) > 0 {
		r.Add("other networks", append(others, name), api.Errorf(api.Invalid, "a service on the %s network cannot "+
			"use other networks, because %s: remove --network %s, or remove %s",
			name, whyAlone[name], name, strings.Join(others, ", ")))
	}
	if e := spec.EndpointSpec; e != nil {
		for _, p := range e.Ports {
			r.Add("ports on "+name, p, checkNodePort(name, p))
		}
	}
	if name == api.NetworkHost {
		nodeSysctlRules(r, spec.TaskTemplate.ContainerSpec.Sysctls)
	}
}

// whyAlone has the reason why a service on such a network can be on no other.
var whyAlone = map[string]string{
	api.NetworkHost: "its tasks share the node's network namespace",
	api.NetworkNone: "its tasks have networking disabled",
}

// checkNodePort accepts only a port that is published on the host under the number that the program listens on.
// Nothing translates such a port. But the scheduler keeps two tasks with the same port off one node, and a task
// counts as ready once it listens there.
func checkNodePort(name string, p swarm.PortConfig) error {
	switch asked := fmt.Sprintf("port %d", p.TargetPort); {
	case name == api.NetworkNone:
		return api.Errorf(api.Invalid, "%s cannot be published: tasks on the none network are unreachable: remove "+
			"--publish or --network none", asked)
	case !api.InHostMode(p):
		return api.Errorf(api.Invalid, "%s cannot be published in ingress mode: the routing mesh does not support "+
			"the host network. Remove --publish, because the tasks already listen on their node, or use "+
			"mode=host,published=%d", asked, p.TargetPort)
	case p.PublishedPort != p.TargetPort:
		return api.Errorf(api.Invalid, "%s cannot be published under a different number: the host network has no "+
			"port mapping. Remove --publish, because the tasks already listen on their node, or use published=%d",
			asked, p.TargetPort)
	}
	return nil
}

// nodeSysctlRules refuses sysctls that would change the node's own settings. Those that begin with net belong to a
// network namespace, and runc does not set those of the host's.
func nodeSysctlRules(r *validate.Violations, sysctls map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(sysctls)) {
		if strings.HasPrefix(key, "net.") || strings.HasPrefix(key, "net/") {
			r.Add("sysctls of the node", []string{key, sysctls[key]}, api.Errorf(api.Invalid, "sysctl %s is not "+
				"allowed on the host network, where it would affect the whole node: remove --sysctl, and set it on "+
				"the nodes", key))
		}
	}
}

// nodeNetworkWarnings returns a warning for each setting that has no effect on host or none.
func nodeNetworkWarnings(spec *swarm.ServiceSpec) (out []string) {
	name := nodeNetworkOf(spec)
	if name == "" {
		return nil
	}
	for _, a := range spec.TaskTemplate.Networks {
		if len(a.Aliases) > 0 {
			out = append(out, "aliases have no effect on the network "+name+": its tasks have no DNS records")
		}
	}
	for label := range spec.Labels {
		if label == labels.Publish || strings.HasPrefix(label, labels.Publish+".") {
			out = append(out, "label "+label+" has no effect on the network "+name+
				": the application chooses the addresses that it listens on")
		}
	}
	slices.Sort(out)
	return out
}
