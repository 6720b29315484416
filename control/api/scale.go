package api

import (
	"cmp"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"
)

// Labels that make a service scale by its load. Each target is what one task is to carry.
const (
	// LabelScale is the least and the most replicas, as 2..10.
	LabelScale = "shoal.scale"
	// LabelScaleCPU is a number of processors, LabelScaleMemory a size. Either may be a percentage of what a task
	// reserves, or else of its limit.
	LabelScaleCPU    = "shoal.scale.cpu"
	LabelScaleMemory = "shoal.scale.memory"
	// LabelScaleConnections is a number of open TCP connections from clients.
	LabelScaleConnections = "shoal.scale.connections"
	// LabelScaleQuery is a query in PromQL for the load of the whole service, LabelScaleQueryURL the Prometheus that
	// answers it, and LabelScaleQueryTarget the part of the result for one task.
	LabelScaleQuery       = "shoal.scale.query"
	LabelScaleQueryURL    = "shoal.scale.query.url"
	LabelScaleQueryTarget = "shoal.scale.query.target"
	// LabelScaleCooldown is how long the load must stay low before tasks are removed, 10s to 24h.
	LabelScaleCooldown = "shoal.scale.cooldown"
)

// Defaults and bounds of these labels.
const (
	defaultCPUPercent = 70
	defaultCooldown   = 5 * time.Minute
	minCooldown       = 10 * time.Second
	maxCooldown       = 24 * time.Hour
	// Beyond these, a unit or a percent sign is missing.
	minMemoryTarget, likelyCPUs = 1 << 20, 16
	// Targets stay within these bounds, so that no quotient overflows.
	minTarget, maxTarget = 1e-3, 1e15
)

// StandbyVersion is the ProtocolVersion since which nodes know standby tasks.
const StandbyVersion = 3

// Scaled is the state of a service that has LabelScale. It is no part of the specification, so that neither a deploy
// nor a rollback resets it, and a change of it is no update.
type Scaled struct {
	// Replicas takes the place of the number in the specification.
	Replicas uint64
	// Reason says why Replicas has changed last, At when; both are zero before the first change.
	Reason string    `json:",omitempty"`
	At     time.Time `json:"At,omitzero"`
	// Problem says why the load is not known, "" if it is.
	Problem string `json:",omitempty"`
}

// Asleep reports whether the service has scaled to zero. It then has a standby task that waits for a client.
func (s *Service) Asleep() bool { return s.Scaled != nil && s.Scaled.Replicas == 0 }

// StandsBy reports whether the task is a standby task that has not been told to start. Such a task is prepared and has
// its addresses. Clients are sent to it, and their connections wait.
func (t *Task) StandsBy() bool { return t.Standby && t.DesiredState == swarm.TaskStateReady }

// Usage is the load on the running tasks that one service has on one node.
type Usage struct {
	ServiceID string
	// Tasks is how many tasks were measured. The next three fields are their sums.
	Tasks       int
	NanoCPUs    int64 `json:",omitempty"`
	MemoryBytes int64 `json:",omitempty"`
	Connections int64 `json:",omitempty"`
	// Idle is for how long none of them has had a client. Nodes measure it only for services that may scale to zero.
	Idle time.Duration `json:",omitempty"`
}

// Plus returns the load on the tasks of both.
func (u Usage) Plus(o Usage) Usage {
	if u.Tasks == 0 {
		return o
	}
	return Usage{u.ServiceID, u.Tasks + o.Tasks, u.NanoCPUs + o.NanoCPUs, u.MemoryBytes + o.MemoryBytes,
		u.Connections + o.Connections, min(u.Idle, o.Idle)}
}

// ScalePolicy is what the labels say about scaling. Max is 0 if the service does not scale.
type ScalePolicy struct {
	Min, Max uint64
	// CPU, in processors, Memory, in bytes, Connections and QueryTarget are zero unless they have a label.
	CPU, Memory              Target
	Connections, QueryTarget float64
	Query, QueryURL          string
	Cooldown                 time.Duration
}

// Target is an amount of a resource, or a percentage of what a task has of it.
type Target struct {
	Value   float64
	Percent bool
}

func (t Target) of(whole float64) float64 {
	if t.Percent {
		return t.Value * whole / 100
	}
	return t.Value
}

// Clamp returns the nearest number of replicas that the policy allows.
func (p ScalePolicy) Clamp(replicas uint64) uint64 { return min(max(replicas, p.Min), p.Max) }

// Targets returns the processors and the bytes that one task is to use; 0 for a resource that does not count. Without
// any target, it is 70% of the processors. A task that has neither a reservation nor a limit counts as having one.
func (p ScalePolicy) Targets(spec *swarm.TaskSpec) (cpus, bytes float64) {
	var reserved swarm.Resources
	var limit swarm.Limit
	if r := spec.Resources; r != nil {
		reserved, limit = *cmp.Or(r.Reservations, &reserved), *cmp.Or(r.Limits, &limit)
	}
	if p.CPU.Value+p.Memory.Value+p.Connections == 0 && p.Query == "" {
		p.CPU = Target{defaultCPUPercent, true}
	}
	return p.CPU.of(float64(cmp.Or(reserved.NanoCPUs, limit.NanoCPUs, 1e9)) / 1e9),
		p.Memory.of(float64(cmp.Or(reserved.MemoryBytes, limit.MemoryBytes)))
}

// ScaleOf returns the ScalePolicy in the labels of a service.
func ScaleOf(labels map[string]string) ScalePolicy {
	if labels[LabelScale] == "" {
		return ScalePolicy{}
	}
	p, _ := ParsePolicy(labels) // the managers refuse invalid labels
	p.Scale.Cooldown = cmp.Or(p.Scale.Cooldown, defaultCooldown)
	return p.Scale
}

func (p *Policy) readScale(value string) error {
	from, to, _ := strings.Cut(value, "..")
	least, errLeast := strconv.ParseUint(strings.TrimSpace(from), 10, 32)
	most, errMost := strconv.ParseUint(strings.TrimSpace(to), 10, 32)
	if errLeast != nil || errMost != nil || most < max(least, 1) || most > uint64(LimitReplicas.Most) {
		return Errorf(Invalid, "%q is not the least and the most replicas, up to %d: write it as 2..10", value,
			LimitReplicas.Most)
	}
	p.Scale.Min, p.Scale.Max = least, most
	return nil
}

func (p *Policy) readScaleCPU(value string) (err error) {
	p.Scale.CPU, err = parseTarget(value, "0.5 for half a processor, or 70%", parseNumber)
	return err
}

func (p *Policy) readScaleMemory(value string) (err error) {
	p.Scale.Memory, err = parseTarget(value, "512M, or 70%", func(text string) (float64, error) {
		n, err := units.RAMInBytes(text)
		return float64(n), err
	})
	return err
}

func (p *Policy) readScaleConnections(value string) (err error) {
	p.Scale.Connections, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Policy) readScaleQueryTarget(value string) (err error) {
	p.Scale.QueryTarget, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Policy) readScaleQuery(value string) error {
	if p.Scale.Query = value; value == "" {
		return Errorf(Invalid, "it is empty: write a query such as sum(rate(http_requests_total[1m]))")
	}
	return nil
}

func (p *Policy) readScaleQueryURL(value string) error {
	u, err := url.Parse(value)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.RawQuery != "":
		return Errorf(Invalid, "it is not the address of a Prometheus: write it as http://127.0.0.1:9090")
	case u.User != nil:
		return Errorf(Invalid, "everybody who may list services would read the password: leave it out")
	}
	p.Scale.QueryURL = value
	return nil
}

func (p *Policy) readScaleCooldown(value string) error {
	cooldown, err := parseDuration(value, minCooldown, maxCooldown)
	if err == nil {
		p.Scale.Cooldown = cooldown
	}
	return err
}

func parseNumber(text string) (float64, error) { return strconv.ParseFloat(text, 64) }

func parseTarget(text, example string, parse func(string) (float64, error)) (t Target, err error) {
	if text, t.Percent = strings.CutSuffix(text, "%"); t.Percent {
		parse = parseNumber
	}
	t.Value, err = parseAmount(strings.TrimSpace(text), example, parse)
	return t, err
}

func parseAmount(text, example string, parse func(string) (float64, error)) (float64, error) {
	n, err := parse(text)
	if err != nil || math.IsNaN(n) || n < minTarget || n > maxTarget {
		return 0, Errorf(Invalid, "%q is not an amount above 0 for one task: write it as %s", text, example)
	}
	return n, nil
}

// ScaleRules refuses labels for scaling that are valid one by one, but cannot have their effect on this service.
func ScaleRules(r *Refusals, spec *swarm.ServiceSpec) {
	refuse := func(label, text string, args ...any) {
		r.Add("label "+label+" "+text, spec.Labels[label], Errorf(Invalid, "label "+label+": "+text, args...))
	}
	has := func(label string) bool { _, ok := spec.Labels[label]; return ok }
	for _, l := range serviceLabels {
		if strings.HasPrefix(l.name, LabelScale+".") && has(l.name) && !has(LabelScale) {
			refuse(l.name, "it has no effect without the range of replicas, such as %s=2..10: add that, or remove "+
				"both", LabelScale)
		}
	}
	p := ScaleOf(spec.Labels)
	if p.Max == 0 {
		return
	}
	if m := spec.Mode; m.Global != nil || m.GlobalJob != nil || m.ReplicatedJob != nil {
		refuse(LabelScale, "only a service of the mode replicated scales: leave the label out")
	}
	if has(LabelScaleQuery) != has(LabelScaleQueryURL) || has(LabelScaleQuery) != has(LabelScaleQueryTarget) {
		refuse(LabelScaleQuery, "a query needs all of %s, %s and %s", LabelScaleQuery, LabelScaleQueryURL,
			LabelScaleQueryTarget)
	}
	switch _, bytes := p.Targets(&spec.TaskTemplate); {
	case p.Memory.Percent && bytes == 0:
		refuse(LabelScaleMemory, "a percentage needs --reserve-memory or --limit-memory: add one, or write a size")
	case bytes > 0 && bytes < minMemoryTarget:
		refuse(LabelScaleMemory, "%.0f bytes for each task are less than any program uses: write a unit, as in 512M",
			bytes)
	}
	whole, _ := ScalePolicy{CPU: Target{100, true}}.Targets(&spec.TaskTemplate)
	if !p.CPU.Percent && p.CPU.Value > max(whole, likelyCPUs) {
		refuse(LabelScaleCPU, "%g processors for each task would never be reached: write %[1]g%% for a percentage, or "+
			"reserve that many", p.CPU.Value)
	}
	if p.Connections > 0 && OnHostNetwork(&spec.TaskTemplate) {
		refuse(LabelScaleConnections, "on the network host a task's connections look like all others: scale by %s",
			LabelScaleCPU)
	}
	if why := staysAwake(spec); p.Min == 0 && why != "" {
		refuse(LabelScale, "the service cannot scale to zero, since %s: write 1..%d", why, p.Max)
	}
}

// staysAwake says why no standby task can wait for the clients of a service, "" if one can.
func staysAwake(spec *swarm.ServiceSpec) string {
	if UsesHostPorts(spec) {
		return "its clients come to the ports of one node"
	}
	if s := (Service{Service: swarm.Service{Spec: *spec}}); !s.StartsFirst() {
		return "its next task may start on another node before the last one has ended (" + LabelMove +
			"=start-first allows that)"
	}
	if spec.EndpointSpec != nil {
		for _, port := range spec.EndpointSpec.Ports {
			if WithPortDefaults(port).Protocol != "tcp" {
				return "only a connection of TCP wakes it, and it publishes a port of " + string(port.Protocol)
			}
		}
	}
	return ""
}
