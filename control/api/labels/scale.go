package labels

import (
	"cmp"
	"fmt"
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
	// Scale is the least and the most replicas, as 2..10.
	Scale = "shoal.scale"
	// ScaleCPU is a number of processors, ScaleMemory a size. Either may be a percentage of what a task
	// reserves, or else of its limit.
	ScaleCPU    = "shoal.scale.cpu"
	ScaleMemory = "shoal.scale.memory"
	// ScaleConnections is a number of open TCP connections from clients.
	ScaleConnections = "shoal.scale.connections"
	// ScaleQuery is a query in PromQL for the load of the whole service, ScaleQueryURL the Prometheus that
	// answers it, and ScaleQueryTarget the part of the result for one task.
	ScaleQuery       = "shoal.scale.query"
	ScaleQueryURL    = "shoal.scale.query.url"
	ScaleQueryTarget = "shoal.scale.query.target"
	// ScaleCooldown is how long the load must stay low before tasks are removed, 10s to 24h.
	ScaleCooldown = "shoal.scale.cooldown"
)

// MaxReplicas is the maximum number of replicas of a service.
const MaxReplicas = 20_000

// Defaults and bounds of these labels.
const (
	defaultCPUPercent = 70
	defaultCooldown   = 5 * time.Minute
	minCooldown       = 10 * time.Second
	maxCooldown       = 24 * time.Hour
	// Targets stay within these bounds, so that no quotient overflows.
	minTarget, maxTarget = 1e-3, 1e15
)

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
	if labels[Scale] == "" {
		return ScalePolicy{}
	}
	p, _ := Parse(labels) // the managers refuse invalid labels
	p.Scale.Cooldown = cmp.Or(p.Scale.Cooldown, defaultCooldown)
	return p.Scale
}

func (p *Settings) readScale(value string) error {
	from, to, _ := strings.Cut(value, "..")
	least, errLeast := strconv.ParseUint(strings.TrimSpace(from), 10, 32)
	most, errMost := strconv.ParseUint(strings.TrimSpace(to), 10, 32)
	if errLeast != nil || errMost != nil || most < max(least, 1) || most > MaxReplicas {
		return fmt.Errorf("%q is not the least and the most replicas, up to %d: write it as 2..10", value,
			MaxReplicas)
	}
	p.Scale.Min, p.Scale.Max = least, most
	return nil
}

func (p *Settings) readScaleCPU(value string) (err error) {
	p.Scale.CPU, err = parseTarget(value, "0.5 for half a processor, or 70%", parseNumber)
	return err
}

func (p *Settings) readScaleMemory(value string) (err error) {
	p.Scale.Memory, err = parseTarget(value, "512M, or 70%", func(text string) (float64, error) {
		n, err := units.RAMInBytes(text)
		return float64(n), err
	})
	return err
}

func (p *Settings) readScaleConnections(value string) (err error) {
	p.Scale.Connections, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Settings) readScaleQueryTarget(value string) (err error) {
	p.Scale.QueryTarget, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Settings) readScaleQuery(value string) error {
	if p.Scale.Query = value; value == "" {
		return fmt.Errorf("it is empty: write a query such as sum(rate(http_requests_total[1m]))")
	}
	return nil
}

func (p *Settings) readScaleQueryURL(value string) error {
	u, err := url.Parse(value)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.RawQuery != "":
		return fmt.Errorf("it is not the address of a Prometheus: write it as http://127.0.0.1:9090")
	case u.User != nil:
		return fmt.Errorf("everybody who may list services would read the password: leave it out")
	}
	p.Scale.QueryURL = value
	return nil
}

func (p *Settings) readScaleCooldown(value string) error {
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
		return 0, fmt.Errorf("%q is not an amount above 0 for one task: write it as %s", text, example)
	}
	return n, nil
}
