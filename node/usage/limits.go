package usage

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"shoal/control/api"
	"shoal/control/api/problem"
)

// Limits are the percentages of its processors and of its memory from which a node is busy, and that of a disk from
// which package diskspace warns; 0 for never. It implements pflag.Value.
type Limits struct{ CPU, Memory, Disk int }

// DefaultLimits leave a busy node room for what runs there already.
var DefaultLimits = Limits{CPU: 90, Memory: 90, Disk: 90}

// String returns the limits as Set reads them.
func (l *Limits) String() string {
	var parts []string
	if l.CPU > 0 {
		parts = append(parts, fmt.Sprintf("cpu=%d%%", l.CPU))
	}
	if l.Memory > 0 {
		parts = append(parts, fmt.Sprintf("memory=%d%%", l.Memory))
	}
	if l.Disk > 0 {
		parts = append(parts, fmt.Sprintf("disk=%d%%", l.Disk))
	}
	if len(parts) == 0 {
		return "off"
	}
	return strings.Join(parts, ",")
}

// Type names the value in the help.
func (*Limits) Type() string { return "limits" }

// Set reads cpu=90%,memory=90%,disk=90%, some of them, or off.
func (l *Limits) Set(text string) error {
	var next Limits
	limits := map[string]*int{"cpu": &next.CPU, "memory": &next.Memory, "disk": &next.Disk}
	if text = strings.ToLower(strings.TrimSpace(text)); text != "off" {
		for part := range strings.SplitSeq(text, ",") {
			name, value, _ := strings.Cut(part, "=")
			limit := limits[strings.TrimSpace(name)]
			percent, err := strconv.Atoi(strings.Trim(value, " %"))
			if limit == nil || *limit != 0 || err != nil || percent < 1 || percent > 100 {
				return fmt.Errorf("invalid limit %q: use percentages from 1%% to 100%%, such as "+
					"cpu=90%%,memory=90%%,disk=90%%, or off",
					part)
			}
			*limit = percent
		}
	}
	*l = next
	return nil
}

// Totals is what a whole machine uses.
type Totals struct {
	// BusySeconds and AllSeconds are the time of all processors since the machine started. Time that programs of low
	// priority have used is not busy: they give way.
	BusySeconds, AllSeconds float64
	// MemoryUsed is the part of the memory that the kernel cannot make available, 0 to 1.
	MemoryUsed float64
}

// busySince returns the busy part of the processors' time since earlier totals, 0 to 1.
func (t Totals) busySince(before Totals) float64 {
	if t.AllSeconds <= before.AllSeconds {
		return 0
	}
	return min((t.BusySeconds-before.BusySeconds)/(t.AllSeconds-before.AllSeconds), 1)
}

const (
	// cpuSamples is over how many samples the use of the processors is averaged: a minute. Deploys and builds use all
	// of them for a moment.
	cpuSamples = 12
	// leaveFactor is the part of its limit below which a busy node is not busy any more. Each change is an entry of
	// the Raft log.
	leaveFactor = 0.9
)

// load tells from a machine's totals whether it is at its limits.
type load struct {
	// totals are the last ones, the oldest first.
	totals              []Totals
	disk                float64
	cpuFull, memoryFull bool
}

func (l *load) add(t Totals, limits Limits) {
	l.totals = append(l.totals[max(len(l.totals)-cpuSamples, 0):], t)
	l.memoryFull = reaches(t.MemoryUsed, limits.Memory, l.memoryFull)
	if first := l.totals[0]; len(l.totals) > cpuSamples && t.AllSeconds > first.AllSeconds {
		l.cpuFull = reaches(t.busySince(first), limits.CPU, l.cpuFull)
	}
}

// sample returns the last figures. There must be totals.
func (l *load) sample() NodeSample {
	percent := func(part float64) float64 { return math.Round(part*1000) / 10 }
	last, before := l.totals[len(l.totals)-1], l.totals[max(len(l.totals)-2, 0)]
	return NodeSample{percent(last.busySince(before)), percent(last.MemoryUsed), percent(l.disk)}
}

func reaches(used float64, percent int, reached bool) bool {
	limit := float64(percent) / 100
	if reached {
		limit *= leaveFactor
	}
	return percent > 0 && used >= limit
}

// conditions returns a condition for each limit that the machine has reached.
func (l *load) conditions(limits Limits) (conditions []api.Condition) {
	add := func(code api.ProblemCode, format string, args ...any) {
		conditions = append(conditions, api.Condition{Code: code, Message: fmt.Sprintf(format, args...)})
	}
	const busy = "busy: the node has reached %d%% %s usage, so new tasks prefer other nodes"
	if l.cpuFull {
		add(problem.NodeBusy, busy, limits.CPU, "CPU")
	}
	if l.memoryFull {
		add(problem.NodeBusy, busy, limits.Memory, "memory")
	}
	return conditions
}
