package dockerapi

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/api/validate"
	"shoal/control/scheduler/constraint"
	"shoal/control/store"
	"shoal/control/template"
)

var dnsName = regexp.MustCompile(`^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`)

// maxName is the length of a DNS label (RFC 1035, 2.3.4).
const maxName = 63

// checkName returns an error unless a service or network may have the name.
func checkName(name string) error {
	switch {
	case name == "":
		return api.Errorf(api.Invalid, "meta: name must be provided")
	case !dnsName.MatchString(name):
		return api.Errorf(api.Invalid, "name must be valid as a DNS name component")
	case len(name) > maxName:
		return api.Errorf(api.Invalid, "name must be 63 characters or fewer")
	}
	return nil
}

// specRules returns the rules for a normalized spec alone. The view only tells which networks it is on.
func specRules(v *store.View) func(*validate.Violations, *swarm.ServiceSpec) {
	return func(r *validate.Violations, s *swarm.ServiceSpec) {
		r.Add("Name", s.Name, checkName(s.Name))
		taskRules(r, &s.TaskTemplate)
		if m := s.Mode.Replicated; m != nil && m.Replicas != nil && int64(*m.Replicas) < 0 {
			r.Add("Replicas", m.Replicas, api.Errorf(api.Invalid, "Number of replicas must be non-negative"))
		}
		jobRules(r, s)
		updateRules(r, s.UpdateConfig, "update")
		updateRules(r, s.RollbackConfig, "rollback")
		endpointRules(r, s.EndpointSpec)
		nodeNetworkRules(r, v, s)
		hostRules(r, v, s)
		template.Rules(r, s)
		nodeRules(r, s)
		labelRules(r, s)
	}
}

func taskRules(r *validate.Violations, t *swarm.TaskSpec) {
	resourceRules(r, t.Resources)
	restartRules(r, t.RestartPolicy)
	if t.Placement != nil {
		placementRules(r, t.Placement)
	}
	c := t.ContainerSpec
	r.Add("Image", c.Image, checkImage(c.Image))
	if c.StopSignal != "" {
		if _, err := validate.ParseSignal(c.StopSignal); err != nil {
			r.Add("StopSignal", c.StopSignal, fmt.Errorf("ContainerSpec: StopSignal: %w", err))
		}
	}
	validate.MountRules(r, c.Mounts)
	unsupportedRules(r, t)
	logRules(r, t.LogDriver)
	fileTargetRules(r, c)
	healthRules(r, c.Healthcheck)
}

func placementRules(r *validate.Violations, p *swarm.Placement) {
	for _, preference := range p.Preferences {
		if preference.Spread == nil {
			r.Add("Preferences", preference,
				api.Errorf(api.Invalid, "TaskSpec: a placement preference must have a spread descriptor"))
		}
	}
	for _, expression := range p.Constraints {
		parsed, err := constraint.Parse([]string{expression})
		if err != nil {
			// Docker answers a constraint that it cannot parse with 500.
			r.Add("Constraints", expression, api.Errorf(api.Internal, "%w", err))
		}
		for _, c := range parsed {
			r.Add("Constraints", expression, c.Check())
		}
	}
}

// logRules refuses a log driver, or else each option that the driver does not have, or else options that do not go
// together.
func logRules(r *validate.Violations, d *swarm.Driver) {
	if d == nil {
		return
	}
	if err := logopts.CheckDriver(d.Name); err != nil {
		r.Add("LogDriver", d.Name, err)
		return
	}
	var refused error
	for _, name := range slices.Sorted(maps.Keys(d.Options)) {
		_, err := logopts.CheckOption(d.Name, name, d.Options[name])
		r.Add("LogDriver.Options", [3]string{d.Name, name, d.Options[name]}, err)
		refused = errors.Join(refused, err)
	}
	if refused == nil {
		_, err := logopts.LimitsOf(d)
		r.Add("LogDriver.Options", d, err)
	}
}

// The smallest amounts that a service can ask for.
const (
	minCPU    = 1e6     // billionths of a CPU
	minMemory = 4 << 20 // bytes
)

func resourceRules(r *validate.Violations, res *swarm.ResourceRequirements) {
	if res == nil {
		return
	}
	if res.SwapBytes != nil {
		limited := res.Limits != nil && res.Limits.MemoryBytes != 0
		r.Add("SwapBytes", []any{res.SwapBytes, limited}, checkSwap(*res.SwapBytes, limited))
	}
	if l := res.Limits; l != nil {
		amountRules(r, "Limits", l.NanoCPUs, l.MemoryBytes)
		if l.Pids < 0 {
			r.Add("Pids", l.Pids, api.Errorf(api.Invalid, "invalid pids limit %d: Must not be negative", l.Pids))
		}
	}
	if reserved := res.Reservations; reserved != nil {
		validate.GenericReservationRules(r, reserved.GenericResources)
		amountRules(r, "Reservations", reserved.NanoCPUs, reserved.MemoryBytes)
	}
}

// checkSwap checks the swap space that a task may use beside its memory, in bytes; -1 is unlimited.
func checkSwap(swap int64, memoryLimited bool) error {
	if swap < -1 {
		return api.Errorf(api.Invalid, "invalid swap value %d: use a number of bytes, or -1 for no limit", swap)
	}
	if !memoryLimited {
		return api.Errorf(api.Invalid, "a swap limit requires a memory limit: also set Limits.MemoryBytes")
	}
	return nil
}

func amountRules(r *validate.Violations, of string, cpu, memory int64) {
	if cpu != 0 && cpu < minCPU {
		r.Add(of+".NanoCPUs", cpu,
			api.Errorf(api.Invalid, "invalid cpu value %g: Must be at least %g", float64(cpu)/1e9, minCPU/1e9))
	}
	if memory != 0 && memory < minMemory {
		r.Add(of+".MemoryBytes", memory,
			api.Errorf(api.Invalid, "invalid memory value %d: Must be at least 4MiB", memory))
	}
}

func restartRules(r *validate.Violations, p *swarm.RestartPolicy) {
	if p == nil {
		return
	}
	switch p.Condition {
	case "", swarm.RestartPolicyConditionAny, swarm.RestartPolicyConditionNone, swarm.RestartPolicyConditionOnFailure:
	default:
		r.Add("Condition", p.Condition, api.Errorf(api.Invalid, "invalid RestartCondition: %q", p.Condition))
	}
	if p.Delay != nil && *p.Delay < 0 {
		r.Add("Delay", p.Delay, api.Errorf(api.Invalid, "TaskSpec: restart-delay cannot be negative"))
	}
	if p.Window != nil && *p.Window < 0 {
		r.Add("Window", p.Window, api.Errorf(api.Invalid, "TaskSpec: restart-window cannot be negative"))
	}
}

func checkImage(image string) error {
	if image == "" {
		return api.Errorf(api.Invalid, "ContainerSpec: image reference must be provided")
	}
	if _, err := reference.ParseNormalizedNamed(image); err != nil {
		return api.Errorf(api.Invalid, "ContainerSpec: %q is not a valid repository/tag", image)
	}
	return nil
}

// minHealthDuration is the shortest duration in a health check. Only 0, which means the default, is shorter.
const minHealthDuration = time.Millisecond

func healthRules(r *validate.Violations, h *container.HealthConfig) {
	if h == nil {
		return
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{{"Interval", h.Interval}, {"Timeout", h.Timeout}, {"StartPeriod", h.StartPeriod},
		{"StartInterval", h.StartInterval}} {
		if d.value != 0 && d.value < minHealthDuration {
			r.Add("Healthcheck."+d.name, d.value, api.Errorf(api.Invalid,
				"ContainerSpec: %s in HealthConfig cannot be less than %s", d.name, minHealthDuration))
		}
	}
	if h.Retries < 0 {
		r.Add("Healthcheck.Retries", h.Retries,
			api.Errorf(api.Invalid, "ContainerSpec: Retries in HealthConfig cannot be negative"))
	}
}

func updateRules(r *validate.Violations, c *swarm.UpdateConfig, what string) {
	if c == nil {
		return
	}
	refuse := func(field string, read any, format string, args ...any) {
		r.Add(what+"."+field, read, api.Errorf(api.Invalid, format, args...))
	}
	switch c.FailureAction {
	case "", swarm.UpdateFailureActionPause, swarm.UpdateFailureActionContinue, swarm.UpdateFailureActionRollback:
	default:
		refuse("FailureAction", c.FailureAction, "unrecognized update failure action %s", c.FailureAction)
	}
	if c.Order != "" && c.Order != swarm.UpdateOrderStopFirst && c.Order != swarm.UpdateOrderStartFirst {
		refuse("Order", c.Order, "unrecognized update order %s", c.Order)
	}
	if c.Delay < 0 {
		refuse("Delay", c.Delay, "TaskSpec: %s-delay cannot be negative", what)
	}
	if c.Monitor < 0 {
		refuse("Monitor", c.Monitor, "TaskSpec: %s-monitor cannot be negative", what)
	}
	if !(c.MaxFailureRatio >= 0 && c.MaxFailureRatio <= 1) {
		refuse("MaxFailureRatio", c.MaxFailureRatio,
			"TaskSpec: %s-maxfailureratio cannot be less than 0 or bigger than 1", what)
	}
}

// maxPort is the highest port of TCP, UDP and SCTP.
const maxPort = 65535

func endpointRules(r *validate.Violations, e *swarm.EndpointSpec) {
	if e == nil {
		return
	}
	if e.Mode != "" && e.Mode != swarm.ResolutionModeVIP && e.Mode != swarm.ResolutionModeDNSRR {
		r.Add("Mode", e.Mode, api.Errorf(api.Invalid, "invalid resolution mode: %q", e.Mode))
	}
	published := map[api.PortKey]bool{}
	for _, p := range e.Ports {
		r.Add("Ports", p, checkPort(p))
		if e.Mode == swarm.ResolutionModeDNSRR && p.PublishMode == swarm.PortConfigPublishModeIngress {
			r.Add("Ports in mode dnsrr", p, api.Errorf(api.Invalid, "EndpointSpec: port published with ingress mode "+
				"can't be used with dnsrr mode: publish it with mode=host, or use the endpoint mode vip"))
		}
		if p.PublishedPort == 0 {
			continue
		}
		key := api.PortKeyOf(p)
		if published[key] {
			r.Add("PublishedPort", p, api.Errorf(api.Invalid, "EndpointSpec: duplicate published ports provided"))
		}
		published[key] = true
	}
}

func checkPort(p swarm.PortConfig) error {
	switch {
	case !slices.Contains([]network.IPProtocol{network.TCP, network.UDP, network.SCTP}, p.Protocol):
		return api.Errorf(api.Invalid, "invalid protocol of port %d: %q", p.TargetPort, p.Protocol)
	case p.PublishMode != swarm.PortConfigPublishModeIngress && p.PublishMode != swarm.PortConfigPublishModeHost:
		return api.Errorf(api.Invalid, "invalid publish mode of port %d: %q", p.TargetPort, p.PublishMode)
	case p.TargetPort == 0 || p.TargetPort > maxPort || p.PublishedPort > maxPort:
		return api.Errorf(api.Invalid, "EndpointSpec: invalid port: target %d, published %d", p.TargetPort,
			p.PublishedPort)
	}
	return nil
}
