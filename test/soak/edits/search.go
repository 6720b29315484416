// Package edits searches for changes that lose data silently. It generates sequences of edits to a Compose project,
// deployments, requests of other clients and cluster changes, and compares what the services can read before and after
// each step. Other sequences restore, clone and fill the disks below one application, and check its standby copies.
// test/sim runs the sequences on fake nodes, and this package's lab test runs them on real daemons.
//
// The package never predicts the result of a step, and shares no code with the product's checks.
//
// # Generated edits
//
// After each step, the test appends numbered records to every writable mount. It requires these results:
//
//   - A step is rejected, and changes no service, if an update hides or replaces a project's records, if a renamed
//     service shares a directory with the old service, or if uninstall removes a volume's last copy.
//   - The output or netctl status names the volume, path, mount target or label if another step loses records, if
//     records move to another path, or if a network policy label disappears.
//   - A step that is rejected as a loss succeeds with --confirm-loss, and really loses something.
//   - While the files are as deployed, netctl compose stop, start, restart, rm, down and run, and the next deployment,
//     lose no record and block no task. A one-off command shares its service's records, except in anonymous volumes.
//   - netctl compose down --volumes asks first, and deletes only the volumes that its question names.
//
// The suite sim runs a few sequences on fake nodes. The first command runs 10,000, and the second uses real daemons
// after make build. Both require root.
//
//	SHOAL_SIM=short GOGC=400 go test -v -timeout 0 ./test/sim -run TestEdits -edits.count 9900 -edits.nodes 100
//	go test -tags lab -v -timeout 0 ./test/soak/edits -run TestLabEdits -edits.time 1h
//
// The workload has one replica per service, and no builds, single-file mounts or passwords. It sends no packets to
// check a policy. All nodes see the same host paths, and a stub replaces ssh.
//
// # Generated disk faults
//
// An application with a database, an inbox and a media volume runs on one of two workers, each with an ext4 disk of 192
// MiB. The steps save and restore disk images, start an image beside its original, empty and grow volumes, fill a disk,
// run rounds, and run the failover that netctl status offers. The test reads the disks, the lists of containers and
// netctl status. It requires these results:
//
//   - Each record that a step itself did not destroy is still on some disk. If the application cannot read such a
//     record, netctl status names a volume.
//   - A copy uses at most 1.1 times the size of the volumes, plus 3 MiB.
//   - When a clone of a worker or of the only manager starts, the original nodes stay in the cluster, and the same
//     container keeps running, even over a slow link.
//   - After netctl volume sync, a copy contains the newest record, unless it would leave less than 10% of its disk
//     free, or the volume's disk has less than 5% free.
//   - When a task waits, netctl status offers a failover, after which the application reads the newest record. If a
//     restored image was saved during the copy's last round, the newest record of that copy is sufficient.
//   - When an application fills 85% of a disk, its writes succeed eventually, unless a copy on that disk contains the
//     last instance of a record.
//
// The suite sim runs a few fixed sequences. These commands run generated sequences on fake nodes and on real daemons:
//
//	SHOAL_SIM=short go test -v -timeout 0 ./test/sim -run TestDisks -edits.disks 200
//	go test -tags lab -v -timeout 0 ./test/soak/edits -run TestLabDisks -edits.time 1h
//
// With real daemons, -edits.release 6 tests that release instead of the current build, and -edits.lab 1 uses another
// directory and subnet. The test does not restore a manager's disk, run backups or use XFS.
//
// # Options
//
//   - -edits.steps runs the steps that a failure printed.
//   - -edits.list reports each kind of fault once, instead of stopping at the first fault.
//   - -edits.shrink=false omits the search for fewer steps.
//   - -edits.timeout 10s shortens the two-minute wait for tasks and for netctl status, which speeds up shrinking.
//   - SHOAL_SIM_SEED selects the sequences on fake nodes, and -edits.seed selects them on real daemons.
package edits

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/test/soak"
)

var (
	stepList = flag.String("edits.steps", "", "sequences to run instead of generated sequences, separated by blanks")
	list     = flag.Bool("edits.list", false, "list all distinct faults instead of stopping at the first")
	shrink   = flag.Bool("edits.shrink", true, "search for fewer steps that cause the same fault")
	timeout  = flag.Duration("edits.timeout", 2*time.Minute, "time for tasks to start and for status to name a loss")
)

// Generate returns the sequence of a seed. It creates and deploys a project, and then changes the project or the nodes.
func Generate(seed uint64, changeNodes bool) (sequence []soak.Step) {
	random := rand.New(rand.NewPCG(seed, 0))
	add := func(count int, names ...string) {
		for range count {
			sequence = append(sequence, soak.Step{Operation: pick(random, names...), Seed: random.Uint64N(1000)})
		}
	}
	add(1, "add-mount")
	add(random.IntN(4), "add-mount", "add-mount", "add-service", "change-image", "protect", "run-locally", "gitignore")
	add(random.IntN(8)/7, "compose-run")
	add(1, "deploy")
	if changeNodes {
		add(random.IntN(2), "compose-stop", "compose-down")
		add(random.IntN(2), "lose-node")
		add(1+random.IntN(3), keys(nodeSteps)...)
		add(1, "fail-over")
		add(1, "deploy")
		return sequence
	}
	// Each letter of a pattern selects a step from its group.
	groups := map[rune][]string{
		'c': keys(clientSteps), 'e': keys(fileEdits), 'd': {"deploy", "deploy-prune"},
		'r': {"rollback", "compose-rollback"}, 'l': keys(lifecycleSteps), 's': {"compose-stop"},
		'u': {"compose-up", "compose-up-service"}, 'a': {"compose-up"},
	}
	for _, letter := range pick(random, "cr", "cc", "ed", "eed", "eedr", "edc", "eedcc", "ced", "ceed", "ededced",
		"la", "lla", "leu", "ela", "eur", "sca") {
		add(1, groups[letter]...)
	}
	return sequence
}

// Parse reads sequences in the form of soak.FormatSteps, separated by blanks.
func Parse(t *testing.T, text string) (sequences [][]soak.Step) {
	for field := range strings.FieldsSeq(text) {
		var sequence []soak.Step
		for entry := range strings.SplitSeq(field, ",") {
			name, number, _ := strings.Cut(entry, ":")
			seed, err := strconv.ParseUint(number, 10, 64)
			names := slices.Concat(keys(fileEdits), keys(clientSteps), keys(lifecycleSteps), keys(nodeSteps),
				keys(diskSteps))
			if err != nil || !slices.Contains(names, name) {
				t.Fatalf("invalid step %q: use NAME:SEED with one of %v", entry, names)
			}
			sequence = append(sequence, soak.Step{Operation: name, Seed: seed})
		}
		sequences = append(sequences, sequence)
	}
	return sequences
}

// Search runs sequences, and reports each kind of fault once.
type Search struct {
	// WithCluster calls use with a new cluster, and then removes the cluster.
	WithCluster func(use func(*Cluster) error) error
	// Clusters limits the concurrent clusters, and Stacks limits the concurrent sequences in each cluster.
	Clusters, Stacks int

	stacks atomic.Int64
	mu     sync.Mutex
	counts map[string]int
}

// Run runs the batches that next returns, until a batch is empty. Each batch uses one cluster, so a sequence that
// changes nodes must be alone in its batch.
func (s *Search) Run(t *testing.T, next func() [][]soak.Step) {
	s.counts = map[string]int{}
	var group errgroup.Group
	group.SetLimit(s.Clusters)
	start := func(batch ...[]soak.Step) { group.Go(func() error { s.runBatch(t, batch); return nil }) }
	for _, sequence := range Parse(t, *stepList) {
		start(sequence)
	}
	for batch := next(); *stepList == "" && len(batch) > 0 && (*list || !t.Failed()); batch = next() {
		start(batch...)
	}
	_ = group.Wait() // runBatch reports to t
	for _, name := range keys(s.counts) {
		t.Logf("%6d %s", s.counts[name], name)
	}
	if s.counts["records written"] < s.counts["sequences"] {
		t.Error("the services wrote too few records to test anything")
	}
}

// count counts an event for the summary, and reports whether it is the first of its kind.
func (s *Search) count(event string) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[event]++
	return s.counts[event] == 1
}

func (s *Search) runBatch(t *testing.T, batch [][]soak.Step) {
	ctx, reportLater := t.Context(), func() {}
	err := s.WithCluster(func(c *Cluster) error {
		var group errgroup.Group
		group.SetLimit(s.Stacks)
		for _, steps := range batch {
			group.Go(func() error {
				s.count("sequences")
				switch f := s.try(ctx, c, steps); {
				case f == nil:
				case !s.count("FAULT " + f.kind):
					t.Logf("%s: also with %s", f.kind, soak.FormatSteps(f.steps))
				case changesNodes(steps):
					reportLater = func() { s.report(t, f, s.WithCluster) }
				default:
					s.report(t, f, func(use func(*Cluster) error) error { return use(c) })
				}
				return nil
			})
		}
		return group.Wait()
	})
	if err != nil {
		t.Error(err)
	}
	reportLater()
}

func (s *Search) report(t *testing.T, f *fault, withCluster func(func(*Cluster) error) error) {
	t.Fail()
	if *shrink {
		// The search can outlast the test's timeout.
		t.Logf("%s\nSearching for fewer steps than: -edits.steps %s\n%s", f.kind, soak.FormatSteps(f.steps), f.detail)
		soak.Shrink(f.steps, func(steps []soak.Step) (same bool) {
			return withCluster(func(c *Cluster) error {
				if again := s.try(t.Context(), c, steps); again != nil && again.kind == f.kind {
					f, same = again, true
				}
				return nil
			}) == nil && same
		})
	}
	t.Errorf("%s\nTo repeat the steps: -edits.steps %s\n%s", f.kind, soak.FormatSteps(f.steps), f.detail)
}

// fault is a violated invariant. Faults of one kind probably have the same cause.
type fault struct {
	kind, detail string
	steps        []soak.Step
}

func (f *fault) Error() string { return f.kind + ": " + f.detail }

// try runs a sequence as a new stack, and returns its first fault or nil.
func (s *Search) try(ctx context.Context, c *Cluster, steps []soak.Step) *fault {
	r := &run{
		Cluster: c, search: s, stack: fmt.Sprintf("s%06d", s.stacks.Add(1)), changesNodes: changesNodes(steps),
		services: []*service{{name: "db", app: "db", image: PlainImage}}, views: map[string]*view{},
		origins: map[string]origin{},
	}
	r.needsNetwork = slices.ContainsFunc(steps, func(s soak.Step) bool { return s.Operation == "protect" })
	defer func() { _, _ = r.removeStack(ctx) }() // it only saves CPU time, and the sequence may have ended the cluster
	perform := r.step
	if c.Machines != nil {
		perform = (&diskRun{run: r}).step
	}
	if slices.ContainsFunc(steps, func(s soak.Step) bool { return isDiskStep(s) != (c.Machines != nil) }) {
		return &fault{"the steps belong to another test", "disk steps run only in the tests of disks", steps}
	}
	for i, step := range steps {
		err := perform(ctx, step)
		if errors.Is(err, errFinished) {
			break
		}
		if err != nil {
			f := &fault{kind: "the step did not complete", detail: err.Error()}
			errors.As(err, &f)
			return &fault{strings.TrimSuffix(step.Operation, "-prune") + ": " + f.kind, r.log + f.detail, steps[:i+1]}
		}
	}
	return nil
}

func changesNodes(steps []soak.Step) bool {
	return slices.ContainsFunc(steps,
		func(s soak.Step) bool { return nodeSteps[s.Operation].run != nil || isDiskStep(s) })
}

func isDiskStep(s soak.Step) bool { return diskSteps[s.Operation] != nil }

func keys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// pick returns the zero value for an empty list.
func pick[T any](random *rand.Rand, from ...T) (picked T) {
	if len(from) > 0 {
		picked = from[random.IntN(len(from))]
	}
	return picked
}
