//go:build lab

package parity

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/overlay/fastpath"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

var (
	sample = flag.Int("sample", 8, "number of settings to run besides the known faults; 0 runs all")
	seed   = flag.Uint64("seed", 1, "seed of the sample")
)

// newConnections is the number of connections that each flow opens in sequence.
const newConnections = 4

// result is what the clients of one flow observe.
type result struct {
	// open is set if a connection from before the setting keeps working, and held if it receives a response that the
	// server sends first.
	open, held bool
	// connected counts the new connections before the first failure.
	connected int
	// arrived is set if the first new connection is established, or its first datagram reaches the server.
	arrived bool
}

// measurement contains the results of all flows, and the counters of the observers for the open connections.
type measurement struct {
	results []result
	counts  map[string]int
	reasons []string
	// untrue describes the flows about which netctl trace is wrong.
	untrue []string
}

// pace contains the time that the daemon has to notice a setting, and the time after which a packet counts as lost.
type pace struct{ settle, timeout time.Duration }

// paces has a quick pace, because most settings drop packets. A difference counts only at the last pace, at which a
// busy machine is not mistaken for a lost packet.
var paces = []pace{{300 * time.Millisecond, 400 * time.Millisecond}, {4 * time.Second, 3 * time.Second}}

func (c *cluster) eachFlow(do func(int, flow)) {
	var group sync.WaitGroup
	for i, f := range c.flows {
		group.Go(func() { do(i, f) })
	}
	group.Wait()
}

// openAll opens a connection for each flow, and waits for the end of the previous setting's effects.
func (c *cluster) openAll(t *testing.T) (open []*connection, err error) {
	open = make([]*connection, len(c.flows))
	errs, deadline := make([]error, len(c.flows)), time.Now().Add(labtest.Within(40*time.Second))
	c.eachFlow(func(i int, f flow) {
		for open[i] == nil && time.Now().Before(deadline) {
			conn, err := c.dial(t.Context(), f, labtest.Within(time.Second))
			if err == nil {
				t.Cleanup(func() { _ = conn.Close() }) // measure has usually closed it
				err = errors.Join(conn.exchange(2, labtest.Within(time.Second)), c.checkSource(f, conn))
			}
			if errs[i] = nil; err != nil {
				errs[i] = fmt.Errorf("%s fails without the setting: %w", f, err)
				time.Sleep(100 * time.Millisecond)
				continue
			}
			open[i] = conn
		}
	})
	return open, errors.Join(errs...)
}

// holdResponses sends a request on each TCP connection, whose response waits for release.
func (c *cluster) holdResponses(open []*connection) (release func(), err error) {
	c.held.Lock()
	deadline := time.Now().Add(labtest.Within(10 * time.Second))
	for _, conn := range open {
		if !conn.isTCP() {
			continue
		}
		id, err := conn.send("/held", time.Minute)
		for _, ok := c.arrived.Load(id); !ok; _, ok = c.arrived.Load(id) {
			if time.Sleep(time.Millisecond); err != nil || time.Now().After(deadline) {
				c.held.Unlock()
				return nil, errors.Join(err, errors.New("a request has not arrived"))
			}
		}
	}
	return c.held.Unlock, nil
}

// measure applies a setting, sends traffic, and removes the setting.
func (c *cluster) measure(t *testing.T, s setting, p pace) (m measurement, err error) {
	ctx, timeout := t.Context(), labtest.Within(p.timeout)
	open, err := c.openAll(t)
	if err != nil {
		return m, err
	}
	release, err := c.holdResponses(open)
	if err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, c.change(ctx, s, s.undo)) }()
	time.Sleep(s.after)
	err = c.change(ctx, s, s.apply)
	time.Sleep(labtest.Within(p.settle) + s.delay)
	release()
	if err != nil {
		return m, err
	}
	m.results, m.counts = make([]result, len(c.flows)), map[string]int{}
	c.eachFlow(func(i int, _ flow) { m.results[i].held = !open[i].isTCP() || open[i].receive("", timeout) == nil })
	_, err = c.output(ctx, "", "nft reset counters table inet observe")
	c.eachFlow(func(i int, _ flow) { m.results[i].open = m.results[i].held && open[i].exchange(10, timeout) == nil })
	for _, name := range []string{clients, nodes} {
		count, countErr := c.count(ctx, name)
		m.counts[name], err = count, errors.Join(err, countErr)
	}
	c.eachFlow(func(i int, f flow) { c.connect(ctx, f, timeout, &m.results[i]) })
	var reasonsErr, traceErr error
	m.reasons, reasonsErr = c.reasons(ctx)
	m.untrue, traceErr = c.compareTraces(ctx, m.results)
	for _, conn := range open {
		err = errors.Join(err, conn.Close())
	}
	return m, errors.Join(err, reasonsErr, traceErr)
}

func (c *cluster) change(ctx context.Context, s setting, script string) error {
	if s.inTasks {
		return errors.Join(c.run(ctx, "local", script), c.run(ctx, "plain", script))
	}
	return c.run(ctx, "", script)
}

func (c *cluster) connect(ctx context.Context, f flow, timeout time.Duration, r *result) {
	for ; r.connected < newConnections; r.connected++ {
		conn, err := c.dial(ctx, f, timeout)
		if err != nil {
			return
		}
		err = errors.Join(conn.exchange(2, timeout), c.checkSource(f, conn), conn.Close())
		if _, arrived := c.arrived.Load(conn.first); r.connected == 0 {
			r.arrived = arrived || conn.isTCP()
		}
		if err != nil {
			return
		}
	}
}

// compareTraces cannot tell a lost SYN from a lost reply, so a trace may deliver a TCP connection that fails. The same
// path's datagram shows whether such a trace is right.
func (c *cluster) compareTraces(ctx context.Context, results []result) (untrue []string, err error) {
	for i, f := range c.flows {
		delivered, unsure, err := c.traced(ctx, f)
		switch arrived := results[i].arrived; {
		case err != nil:
			return nil, err
		case unsure:
		case arrived && !delivered:
			untrue = append(untrue, f.String()+" arrives")
		case !arrived && delivered && f.protocol == "udp":
			untrue = append(untrue, f.String()+" does not arrive")
		}
	}
	return untrue, nil
}

// faults compares the measurements of a setting.
func faults(s setting, flows []flow, ebpf, kernel measurement) (found []string) {
	for i, f := range flows {
		got, want := ebpf.results[i], kernel.results[i]
		if s.onlyNew {
			got.open, got.held = want.open, want.held
		}
		if got != want {
			found = append(found, fmt.Sprintf("%s: eBPF has %+v, and the kernel's path %+v", f, got, want))
		}
		if s.works != nil && s.works(f) && want != (result{true, true, newConnections, true}) {
			found = append(found, fmt.Sprintf("%s must work, but the kernel's path has %+v", f, want))
		}
	}
	for _, counter := range s.sees {
		if got, want := ebpf.counts[counter], kernel.counts[counter]; 10*got < 8*want {
			found = append(found, fmt.Sprintf("the setting sees %d packets of %s instead of %d", got, counter, want))
		}
	}
	got, want := ebpf.counts[clients], kernel.counts[clients]
	nodesAreSlow := slices.ContainsFunc(ebpf.reasons, func(r string) bool { return strings.HasPrefix(r, "nodes") })
	if s.staysFast && (2*got > want || nodesAreSlow) {
		found = append(found, fmt.Sprintf("%d of %d packets take the kernel's path: %q", got, want, ebpf.reasons))
	}
	if len(s.sees) > 0 && len(ebpf.reasons) == 0 {
		found = append(found, "netctl datapath names no reason for the kernel's path")
	}
	if untrue := slices.Concat(ebpf.untrue, kernel.untrue); len(untrue) > 0 {
		slices.Sort(untrue)
		found = append(found, "netctl trace is wrong: "+strings.Join(slices.Compact(untrue), ", "))
	}
	return found
}

func selected() (out []setting) {
	all, random, left := settings(), rand.New(rand.NewPCG(*seed, 0)), *sample
	random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, s := range all {
		if !s.known && *sample > 0 {
			if left == 0 || s.delay > 0 {
				continue
			}
			left--
		}
		out = append(out, s)
	}
	slices.SortStableFunc(out, func(a, b setting) int { return strings.Compare(a.name, b.name) })
	return out
}

func TestMatrix(t *testing.T) {
	need.Feature(t, "fast-path", fastpath.Probe(t.Context()))
	ebpf, kernel := newCluster(t, "ebpf", 2), newCluster(t, "kernel", 2)
	all := selected()
	t.Logf("%d settings with %d flows each", len(all), len(ebpf.flows))
	for _, s := range all {
		t.Run(s.name, func(t *testing.T) {
			var found []string
			for _, p := range paces {
				labtest.Eventually(t, 40*time.Second, "the fast path is in use", func() error {
					reasons, err := ebpf.reasons(t.Context())
					if len(reasons) > 0 {
						return errors.New(reasons[0])
					}
					return err
				})
				var fast, slow measurement
				var group errgroup.Group
				group.Go(func() (err error) { fast, err = ebpf.measure(t, s, p); return err })
				group.Go(func() (err error) { slow, err = kernel.measure(t, s, p); return err })
				// Another source address is a failure at every pace, and even if both datapaths agree.
				must(t, errors.Join(group.Wait(), ebpf.checkOutbound(t.Context()), kernel.checkOutbound(t.Context())))
				if found = faults(s, ebpf.flows, fast, slow); len(found) == 0 {
					return
				}
				t.Logf("with %s to settle: %s", p.settle, found[0]) // it explains a slow run
			}
			t.Errorf("%s\n%s", s.apply, strings.Join(found, "\n"))
		})
	}
}
