package validate

import (
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// Beyond these, a unit or a percent sign is missing.
const minMemoryTarget, likelyCPUs = 1 << 20, 16

// ScaleRules refuses labels for scaling that are valid one by one, but cannot have their effect on this service.
func ScaleRules(r *Refusals, spec *swarm.ServiceSpec) {
	refuse := func(label, text string, args ...any) {
		r.Add("label "+label+" "+text, spec.Labels[label], api.Errorf(api.Invalid, "label "+label+": "+text, args...))
	}
	has := func(label string) bool { _, ok := spec.Labels[label]; return ok }
	for _, name := range labels.ServiceNames() {
		if strings.HasPrefix(name, labels.Scale+".") && has(name) && !has(labels.Scale) {
			refuse(name, "it has no effect without the range of replicas, such as %s=2..10: add that, or remove "+
				"both", labels.Scale)
		}
	}
	p := labels.ScaleOf(spec.Labels)
	if p.Max == 0 {
		return
	}
	if m := spec.Mode; m.Global != nil || m.GlobalJob != nil || m.ReplicatedJob != nil {
		refuse(labels.Scale, "only a service of the mode replicated scales: leave the label out")
	}
	if has(labels.ScaleQuery) != has(labels.ScaleQueryURL) || has(labels.ScaleQuery) != has(labels.ScaleQueryTarget) {
		refuse(labels.ScaleQuery, "a query needs all of %s, %s and %s", labels.ScaleQuery, labels.ScaleQueryURL,
			labels.ScaleQueryTarget)
	}
	switch _, bytes := p.Targets(&spec.TaskTemplate); {
	case p.Memory.Percent && bytes == 0:
		refuse(labels.ScaleMemory, "a percentage needs --reserve-memory or --limit-memory: add one, or write a size")
	case bytes > 0 && bytes < minMemoryTarget:
		refuse(labels.ScaleMemory, "%.0f bytes for each task are less than any program uses: write a unit, as in 512M",
			bytes)
	}
	whole, _ := labels.ScalePolicy{CPU: labels.Target{Value: 100, Percent: true}}.Targets(&spec.TaskTemplate)
	if !p.CPU.Percent && p.CPU.Value > max(whole, likelyCPUs) {
		refuse(labels.ScaleCPU, "%g processors for each task would never be reached: write %[1]g%% for a percentage, or "+
			"reserve that many", p.CPU.Value)
	}
	if p.Connections > 0 && api.OnHostNetwork(&spec.TaskTemplate) {
		refuse(labels.ScaleConnections, "on the network host a task's connections look like all others: scale by %s",
			labels.ScaleCPU)
	}
	if why := staysAwake(spec); p.Min == 0 && why != "" {
		refuse(labels.Scale, "the service cannot scale to zero, since %s: write 1..%d", why, p.Max)
	}
}

// staysAwake says why no standby task can wait for the clients of a service, "" if one can.
func staysAwake(spec *swarm.ServiceSpec) string {
	if api.UsesHostPorts(spec) {
		return "its clients come to the ports of one node"
	}
	if s := (api.Service{Service: swarm.Service{Spec: *spec}}); !s.StartsFirst() {
		return "its next task may start on another node before the last one has ended (" + labels.Move +
			"=start-first allows that)"
	}
	if spec.EndpointSpec != nil {
		for _, port := range spec.EndpointSpec.Ports {
			if api.WithPortDefaults(port).Protocol != "tcp" {
				return "only a connection of TCP wakes it, and it publishes a port of " + string(port.Protocol)
			}
		}
	}
	return ""
}
