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
	// Scale enables autoscaling of a replicated service within this range of replicas. A minimum of `0` enables scale
	// to zero. The other `shoal.scale.*` labels require this label.
	// Values: `MIN..MAX`, such as `2..10`
	// Default: no autoscaling
	Scale = "shoal.scale"
	// ScaleCPU sets the target CPU use per task. A percentage refers to the task's reservation, or else its limit, or
	// else one CPU.
	// Values: a number of CPUs such as `0.5`, or a percentage such as `70%`
	// Default: `70%` if no other target is set
	ScaleCPU = "shoal.scale.cpu"
	// ScaleMemory sets the target memory use per task. A percentage refers to the task's reservation, or else its
	// limit.
	// Values: a size such as `512M`, or a percentage such as `70%`
	// Default: no target
	ScaleMemory = "shoal.scale.memory"
	// ScaleConnections sets the target number of open TCP client connections per task.
	// Values: a number above 0
	// Default: no target
	ScaleConnections = "shoal.scale.connections"
	// ScaleRequests sets the target number of HTTP requests per second and task. It counts the requests through the
	// built-in proxy, so it requires `shoal.http.host`.
	// Values: a number above 0
	// Default: no target
	ScaleRequests = "shoal.scale.requests"
	// ScaleQuery scales the service by a Prometheus query that returns the total load as a single number. It requires
	// `shoal.scale.query.url` and `shoal.scale.query.target`.
	// Values: a PromQL query
	// Default: no query
	ScaleQuery = "shoal.scale.query"
	// ScaleQueryURL sets the Prometheus server for the query. The leader must be able to reach it.
	// Values: an HTTP or HTTPS URL without credentials, such as `http://127.0.0.1:9090`
	// Default: none
	ScaleQueryURL = "shoal.scale.query.url"
	// ScaleQueryTarget sets the share of the query's result that one task handles.
	// Values: a number above 0
	// Default: none
	ScaleQueryTarget = "shoal.scale.query.target"
	// ScaleCooldown sets how long the load must stay low before the service scales down.
	// Values: `10s` to `24h`
	// Default: `5m`
	ScaleCooldown = "shoal.scale.cooldown"
)

var scaleTopic = topic{"Autoscaling", "[Autoscaling](../guides/autoscaling.md)", []Label{
	{Name: Scale, On: Service, Since: 3, Deployer: true, parse: (*Settings).readScale},
	{Name: ScaleCPU, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readScaleCPU},
	{Name: ScaleMemory, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readScaleMemory},
	{Name: ScaleConnections, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readScaleConnections},
	{Name: ScaleRequests, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readScaleRequests},
	// A query requires an admin, because it makes the leader request a URL.
	{Name: ScaleQuery, On: Service, Since: anyVersion, parse: (*Settings).readScaleQuery},
	{Name: ScaleQueryURL, On: Service, Since: anyVersion, parse: (*Settings).readScaleQueryURL},
	{Name: ScaleQueryTarget, On: Service, Since: anyVersion, parse: (*Settings).readScaleQueryTarget},
	{Name: ScaleCooldown, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readScaleCooldown},
}}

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
	// Each target is zero unless it has a label. CPU is a number of CPUs, and Memory is in bytes.
	CPU, Memory                        Target
	Connections, Requests, QueryTarget float64
	Query, QueryURL                    string
	Cooldown                           time.Duration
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
	if p.CPU.Value+p.Memory.Value+p.Connections+p.Requests == 0 && p.Query == "" {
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
		return fmt.Errorf("invalid replica range %q: use MIN..MAX with a maximum of %d, such as 2..10",
			value, MaxReplicas)
	}
	p.Scale.Min, p.Scale.Max = least, most
	return nil
}

func (p *Settings) readScaleCPU(value string) (err error) {
	p.Scale.CPU, err = parseTarget(value, "0.5 (CPUs) or 70%", parseNumber)
	return err
}

func (p *Settings) readScaleMemory(value string) (err error) {
	p.Scale.Memory, err = parseTarget(value, "512M or 70%", func(text string) (float64, error) {
		n, err := units.RAMInBytes(text)
		return float64(n), err
	})
	return err
}

func (p *Settings) readScaleConnections(value string) (err error) {
	p.Scale.Connections, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Settings) readScaleRequests(value string) (err error) {
	p.Scale.Requests, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Settings) readScaleQueryTarget(value string) (err error) {
	p.Scale.QueryTarget, err = parseAmount(value, "100", parseNumber)
	return err
}

func (p *Settings) readScaleQuery(value string) error {
	if p.Scale.Query = value; value == "" {
		return fmt.Errorf("the query is empty: use a PromQL query such as sum(rate(http_requests_total[1m]))")
	}
	return nil
}

func (p *Settings) readScaleQueryURL(value string) error {
	u, err := url.Parse(value)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.RawQuery != "":
		return fmt.Errorf("invalid Prometheus URL: use the form http://127.0.0.1:9090")
	case u.User != nil:
		return fmt.Errorf("the URL must not contain credentials, because every user who can list services can read " +
			"labels")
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
		return 0, fmt.Errorf("invalid per-task target %q: use a value above 0, such as %s", text, example)
	}
	return n, nil
}
