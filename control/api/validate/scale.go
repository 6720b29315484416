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
func ScaleRules(r *Violations, spec *swarm.ServiceSpec) {
	refuse := func(label, text string, args ...any) {
		r.Add("label "+label+" "+text, spec.Labels[label], api.Errorf(api.Invalid, "label "+label+": "+text, args...))
	}
	has := func(label string) bool { _, ok := spec.Labels[label]; return ok }
	for _, name := range labels.Names(labels.Service) {
		if strings.HasPrefix(name, labels.Scale+".") && has(name) && !has(labels.Scale) {
			refuse(name, "a replica range is required: add a label such as %s=2..10, or remove this label",
				labels.Scale)
		}
	}
	p := labels.ScaleOf(spec.Labels)
	if p.Max == 0 {
		return
	}
	if m := spec.Mode; m.Global != nil || m.GlobalJob != nil || m.ReplicatedJob != nil {
		refuse(labels.Scale, "only replicated services support autoscaling: remove the label")
	}
	if has(labels.ScaleQuery) != has(labels.ScaleQueryURL) || has(labels.ScaleQuery) != has(labels.ScaleQueryTarget) {
		refuse(labels.ScaleQuery, "scaling by a query requires all of %s, %s and %s",
			labels.ScaleQuery, labels.ScaleQueryURL, labels.ScaleQueryTarget)
	}
	switch _, bytes := p.Targets(&spec.TaskTemplate); {
	case p.Memory.Percent && bytes == 0:
		refuse(labels.ScaleMemory,
			"a percentage requires --reserve-memory or --limit-memory: add one of them, or use a size such as 512M")
	case bytes > 0 && bytes < minMemoryTarget:
		refuse(labels.ScaleMemory, "a target of %.0f bytes per task is too small: add a unit, such as 512M", bytes)
	}
	whole, _ := labels.ScalePolicy{CPU: labels.Target{Value: 100, Percent: true}}.Targets(&spec.TaskTemplate)
	if !p.CPU.Percent && p.CPU.Value > max(whole, likelyCPUs) {
		refuse(labels.ScaleCPU, "a target of %g CPUs per task is too high: use %[1]g%% for a percentage, or reserve "+
			"that many CPUs", p.CPU.Value)
	}
	if p.Connections > 0 && api.OnHostNetwork(&spec.TaskTemplate) {
		refuse(labels.ScaleConnections, "connections cannot be counted per task on the host network: use %s instead",
			labels.ScaleCPU)
	}
	if p.Requests > 0 && !labels.HasHTTPHost(spec.Labels) {
		refuse(labels.ScaleRequests, "only requests through the built-in proxy are counted: add the label %s, or "+
			"use %s", labels.HTTPHost, labels.ScaleConnections)
	}
	if why := staysAwake(spec); p.Min == 0 && why != "" {
		refuse(labels.Scale, "the service cannot scale to zero because %s: use 1..%d", why, p.Max)
	}
}

// staysAwake says why no standby task can wait for the clients of a service, "" if one can.
func staysAwake(spec *swarm.ServiceSpec) string {
	if api.UsesHostPorts(spec) {
		return "it uses host-mode ports or the host network"
	}
	if s := (api.Service{Service: swarm.Service{Spec: *spec}}); !s.StartsFirst() {
		return "its tasks stop before their replacements start, the default with writable mounts (set " + labels.Move +
			"=start-first if two tasks may run at the same time)"
	}
	if spec.EndpointSpec != nil {
		for _, port := range spec.EndpointSpec.Ports {
			if api.WithPortDefaults(port).Protocol != "tcp" {
				return "only TCP connections can wake it, and it publishes a port with the protocol " +
					string(port.Protocol)
			}
		}
	}
	return ""
}
