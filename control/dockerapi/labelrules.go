package dockerapi

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// labelRules checks the labels that Shoal interprets.
func labelRules(r *validate.Violations, spec *swarm.ServiceSpec) {
	containerLabelRules(r, spec.TaskTemplate.ContainerSpec.Labels)
	for _, m := range spec.TaskTemplate.ContainerSpec.Mounts {
		if m.VolumeOptions != nil {
			validate.ForeignLabelRules("volume")(r, m.VolumeOptions.Labels)
		}
	}
	settings := validate.ServiceLabelRules(r, spec.Labels)
	validate.ScaleRules(r, spec)
	validate.MoveRules(r, spec)
	validate.FailoverRules(r, spec)
	validate.ExclusionRules(r, spec)
	validate.ImageUpdateRules(r, spec)
	validate.AllowRules(r, spec, settings)
	stayRules(r, spec)
	httpLabelRules(r, spec, settings.HTTP)
	deviceRules(r, settings.Devices, spec.TaskTemplate.Resources)
	if settings.Return == labels.ReturnDirect && spec.EndpointSpec != nil {
		directReturnRules(r, spec.EndpointSpec.Ports)
	}
	for _, label := range unpublishedPortLabels(spec) {
		r.Add("unpublished port", []string{label, spec.Labels[label]}, api.Errorf(api.Invalid,
			"label %s: the service does not publish that port", label))
	}
}

// directReturnRules refuses ports of a service that asks for direct return, if they cannot have it.
func directReturnRules(r *validate.Violations, ports []swarm.PortConfig) {
	for _, p := range ports {
		if err := api.CheckDirectReturn(p, ports); err != nil {
			r.Add(labels.Return, p, api.Errorf(api.Invalid,
				"label %s: %w: remove the label, or publish that port from another service", labels.Return, err))
			return
		}
	}
}

// containerLabelRules refuses labels of Shoal on the containers, where they would do nothing: in a stack file, labels
// stand there unless they are below deploy.
func containerLabelRules(r *validate.Violations, set map[string]string) {
	for _, label := range slices.Sorted(maps.Keys(set)) {
		if labels.IsShoal(label) || labels.CheckAllowSpelling(label) != nil {
			r.Add("container label "+label, set[label], api.Errorf(api.Invalid, "label %s has no effect on a "+
				"container: set it on the service (--label, or deploy.labels in a stack file)", label))
		}
	}
}

// deviceRules refuses devices that are named after a generic resource that the service does not reserve.
func deviceRules(r *validate.Violations, devices []labels.Device, res *swarm.ResourceRequirements) {
	for _, d := range devices {
		reserved := res != nil && res.Reservations != nil && slices.ContainsFunc(res.Reservations.GenericResources,
			func(g swarm.GenericResource) bool { return api.GenericKind(g) == d.Resource })
		if d.Resource != "" && !reserved {
			r.Add(labels.Devices, d, api.Errorf(api.Invalid, "label %s: %s uses the generic resource %s, which the "+
				"service does not reserve: add --generic-resource %s=1", labels.Devices, d, d.Resource, d.Resource))
		}
	}
}

// unpublishedPortLabels returns the labels for ports that the service does not publish.
func unpublishedPortLabels(s *swarm.ServiceSpec) []string {
	settings, _ := labels.Parse(s.Labels) // other errors in the labels are not the concern here
	return settings.UnmatchedPublishLabels(func(number uint32, protocol string) bool {
		if s.EndpointSpec == nil {
			return false
		}
		return slices.ContainsFunc(s.EndpointSpec.Ports, func(p swarm.PortConfig) bool {
			return p.PublishedPort == number && (protocol == "" || protocol == string(p.Protocol))
		})
	})
}

// checkBalancers refuses an algorithm that some node does not support. Every node must support it, wherever the tasks
// run, because each node accepts connections for the routing mesh and may run clients of the service. Nodes that are
// down do not count, since they may never come back.
func checkBalancers(v *store.View, algorithm string) error {
	unable := map[string][]string{} // nodes by reason
	for _, n := range v.Nodes() {
		can, why := n.Capabilities.SupportsAlgorithm(algorithm)
		if can || n.Status.State == swarm.NodeStateDown {
			continue
		}
		reason := fmt.Sprintf(" (kernel %s): %s", n.Capabilities.Kernel, why)
		unable[reason] = append(unable[reason], n.Description.Hostname)
	}
	if len(unable) == 0 {
		return nil
	}
	wayOut := "use another algorithm, or remove the label"
	if algorithm == "lc" || algorithm == "wlc" {
		wayOut = "load the ip_vs kernel module on those nodes and restart shoald without --balancer, or use rr, wrr, " +
			"sh or mh"
	}
	return api.Errorf(api.Invalid, "label %s: some nodes do not support the algorithm %q: %s: %s",
		labels.Algorithm, algorithm, nodesByReason(unable), wayOut)
}

// How many nodes and reasons an error names before it only counts the rest.
const (
	namedNodes   = 3 // per reason
	namedReasons = 3
)

// nodesByReason lists the nodes for each reason, the most frequent reason first.
func nodesByReason(nodes map[string][]string) string {
	reasons := slices.SortedFunc(maps.Keys(nodes), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(nodes[b]), len(nodes[a])), cmp.Compare(a, b))
	})
	var parts []string
	rest := 0
	for i, reason := range reasons {
		names := slices.Sorted(slices.Values(nodes[reason]))
		if i >= namedReasons {
			rest += len(names)
			continue
		}
		more := ""
		if n := len(names) - namedNodes; n > 0 {
			names, more = names[:namedNodes], fmt.Sprintf(" and %d more", n)
		}
		parts = append(parts, strings.Join(names, ", ")+more+reason)
	}
	if rest > 0 {
		parts = append(parts, fmt.Sprintf("and %d more for other reasons", rest))
	}
	return strings.Join(parts, "; ")
}

func algorithmOf(spec *swarm.ServiceSpec) string {
	settings, _ := labels.Parse(spec.Labels) // the labels of an existing service may be older than the rules
	return settings.Algorithm
}
