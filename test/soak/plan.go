// Package soak runs all features on one cluster, through a seeded sequence of operations and faults, and checks the
// manual's promises after each step. The tables are in operations.go, faults.go and invariants.go.
//
// The package changes the cluster only through netctl, as an operator does. A seed determines the steps and their
// choices, but not the timing.
//
// make soak runs three managers and two workers under traffic, on disks that lose unsynced data. Each step is an
// operation, a fault, or both. After each step, the test checks invariants such as a linearizable database history and
// a clean netctl status. An operation without a fault must lose no request, even to the database's only replica, and
// log no error. After 160 steps, the test also fails if a resource's median use grows by more than 15% from the second
// third of the run to the last. CI runs the fixed list riskiestSteps in plan_test.go, which includes power cuts, volume
// moves and rollbacks.
//
// # Options
//
//   - -steps runs the given steps, each as FAULT+OPERATION:SEED or one of the two. SEED selects the hosts. A failure
//     prints its steps, and an unknown name prints all names.
//   - -shrink searches for fewer steps that break the same invariant.
//   - -from-release starts on the release of the previous protocol version, upgrades, rolls back, and upgrades again.
//   - -tunnel makes a worker a tunnel node first.
//   - -faults=false restarts no daemon, so that leaks add up.
//   - -lab N uses another directory and subnet. Each concurrent run needs a CPU core, or it loses requests.
//
// This command repeats two steps and shrinks them:
//
//	make soak SOAK='-steps drain:3,power-cut+move-volume:12 -shrink'
//
// # Workload and faults
//
// The workload includes a project with a build, a mounted file and a data directory. The operation edit-project deploys
// its next version from another directory. lossy-edit deploys a file that would hide the data, and expects a rejection.
// The operations compose-stop, compose-rm, compose-down and compose-rollback use netctl compose on that project.
// With -from-release, the project is first deployed after the upgrade.
//
// Three services have a static address, an address on the LAN, and outbound gateways. Deployments and rollbacks replace
// their tasks. A machine on the LAN watches their addresses at all times. With -from-release, they follow the upgrade.
//
// All steps run with standby copies. The operation lose-database destroys the database's node with its disk, and fails
// over. The database must then contain every write that was acknowledged before the copy's time. old-database restores
// an older image of that node instead, and runs the failover that netctl status offers.
//
// The faults slow-link, narrow-link, lossy-link, corrupt-link and slow-cpu degrade a host. CI does not run them.
// Neither does it run slow-original, which starts a clone next to a worker with a slow link.
//
// Some steps shift the daemons' clocks by patching time.Now, which works only on amd64. Timers, file times and
// containers keep the real time, so resolved addresses do not age. Unused images do, so restore-snapshot then deploys
// the project again. All hosts share one containerd, which survives a power cut.
package soak

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// Step is an operation, a fault, or an operation during a fault. Seed determines its choices, such as the host.
type Step struct {
	Fault, Operation string
	Seed             uint64
}

// String returns the form that ParseSteps reads, such as freeze+drain:17.
func (s Step) String() string {
	return strings.Trim(s.Fault+"+"+s.Operation, "+") + ":" + strconv.FormatUint(s.Seed, 10)
}

// FormatSteps returns the form that ParseSteps reads.
func FormatSteps(steps []Step) string {
	var texts []string
	for _, s := range steps {
		texts = append(texts, s.String())
	}
	return strings.Join(texts, ",")
}

// ParseSteps reads a comma-separated list of steps.
func ParseSteps(text string) (steps []Step, err error) {
	for entry := range strings.SplitSeq(text, ",") {
		names, seed, _ := strings.Cut(strings.TrimSpace(entry), ":")
		var s Step
		for name := range strings.SplitSeq(names, "+") {
			switch {
			case s.Fault == "" && faults[name].inject != nil:
				s.Fault = name
			case s.Operation == "" && operations[name].run != nil:
				s.Operation = name
			case faults[name].inject != nil, operations[name].run != nil:
				return nil, fmt.Errorf("invalid step %q: use at most one fault and one operation", entry)
			default:
				return nil, fmt.Errorf("invalid step %q: %q is unknown: use the faults %v and the operations %v",
					entry, name, sortedKeys(faults), sortedKeys(operations))
			}
		}
		if s.Seed, err = strconv.ParseUint(seed, 10, 64); err != nil {
			return nil, fmt.Errorf("invalid step %q: add a number as its seed, as in %s:1", entry, names)
		}
		steps = append(steps, s)
	}
	return steps, nil
}

// Generate returns an endless sequence. It takes operations and faults from shuffled lists, so that a short run repeats
// none of them. Without faults, it also leaves out the operations that restart a daemon, which would hide its leaks.
func Generate(seed uint64, withFaults bool) iter.Seq[Step] {
	return func(yield func(Step) bool) {
		random := rand.New(rand.NewPCG(seed, 0))
		names := slices.DeleteFunc(sortedKeys(operations),
			func(name string) bool { return !withFaults && operations[name].restarts })
		nextOperation, nextFault := shuffled(random, names), shuffled(random, sortedKeys(faults))
		for {
			s := Step{Operation: nextOperation(), Seed: random.Uint64N(1000)}
			if withFaults && random.IntN(3) == 0 {
				fault := nextFault()
				if operations[s.Operation].overlaps {
					s.Fault = fault
				} else if !yield(Step{Fault: fault, Seed: s.Seed}) {
					return
				}
			}
			if !yield(s) {
				return
			}
		}
	}
}

func shuffled(random *rand.Rand, names []string) (next func() string) {
	var left []string
	return func() string {
		if len(left) == 0 {
			left = slices.Clone(names)
			random.Shuffle(len(left), func(i, j int) { left[i], left[j] = left[j], left[i] })
		}
		name := left[0]
		left = left[1:]
		return name
	}
}

// Shrink returns a shorter sequence that still fails. It removes ever smaller runs of steps, and then splits the steps
// that overlap. The last step always stays, because the failure appeared there.
func Shrink(steps []Step, fails func([]Step) bool) []Step {
	for size := len(steps) - 1; size > 0; size /= 2 {
		for end := len(steps) - 1; end > 0; end -= size {
			if shorter := slices.Concat(steps[:max(end-size, 0)], steps[end:]); fails(shorter) {
				steps = shorter
			}
		}
	}
	for i, s := range steps {
		if s.Fault == "" || s.Operation == "" {
			continue
		}
		for _, part := range []Step{{Operation: s.Operation, Seed: s.Seed}, {Fault: s.Fault, Seed: s.Seed}} {
			if simpler := slices.Replace(slices.Clone(steps), i, i+1, part); fails(simpler) {
				steps = simpler
				break
			}
		}
	}
	return steps
}
