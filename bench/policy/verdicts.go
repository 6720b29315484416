package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/bench/harness"
	"shoal/bench/stats"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/wait"
	"shoal/overlay/netns"
	"shoal/test/framework/policy"
)

// batch is the number of new tasks that start concurrently.
const batch = 50

// firstConnections counts wrong verdicts on the only connection of each new task. Each batch is a new service.
func (b *bench) firstConnections(ctx context.Context) error {
	set := map[string]string{labels.AllowFrom: "friends/*:80", labels.Ready: "accepts"}
	if _, err := b.deploy(ctx, policy.Service("db", 3, set)); err != nil {
		return err
	}
	l, err := net.Listen("tcp", netip.AddrPortFrom(b.lab.Outside(), 0).String())
	if err != nil {
		return err
	}
	external := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}),
		ReadHeaderTimeout: time.Minute}
	go func() { _ = external.Serve(l) }() // a failure shows as wrong verdicts
	defer func() { _ = external.Close() }()
	outside := l.Addr().String()
	for i, kind := range []struct {
		name, url string
		labels    map[string]string
		tasks     int
		allowed   bool
	}{
		{"allowed clients", "db", map[string]string{api.LabelStack: "friends"}, b.tasks, true},
		{"denied clients", "db", nil, b.tasks / 10, false},
		{"allowed egress", outside, map[string]string{labels.AllowTo: outside}, b.tasks / 10, true},
		{"denied egress", outside, map[string]string{labels.AllowTo: "none"}, b.tasks / 10, false},
	} {
		wrong := 0
		for started := 0; started < kind.tasks; started += batch {
			n, name := min(batch, kind.tasks-started), fmt.Sprintf("friends_%d_%d", i, started)
			succeeded, err := policy.FirstRequests(ctx, b.lab, name, n, kind.labels, "http://"+kind.url)
			if err != nil {
				return err
			}
			if kind.allowed {
				wrong += n - succeeded
			} else {
				wrong += succeeded
			}
		}
		fmt.Printf("first connections, %s: %d wrong verdicts of %d\n", kind.name, wrong, kind.tasks)
	}
	return nil
}

// changeLabels measures the time from the request that changes a label until all tasks enforce the new label. A removed
// permission counts as enforced when the open connections are closed and new connections are rejected.
func (b *bench) changeLabels(ctx context.Context) error {
	clients, err := b.deploy(ctx, policy.Service("client", 1, nil))
	if err != nil {
		return err
	}
	for _, size := range []struct{ tasks, changes int }{{3, b.changes}, {100, b.changes / 10}} {
		name := fmt.Sprintf("db%d", size.tasks)
		set := map[string]string{labels.AllowFrom: "none", labels.Ready: "accepts"}
		servers, err := b.deploy(ctx, policy.Service(name, uint64(size.tasks), set))
		if err != nil {
			return err
		}
		var added, removed changeCosts
		for range size.changes {
			conns := make([]net.Conn, len(servers))
			err := b.change(ctx, &added, name, "client:80", servers, func(ctx context.Context, i int) (err error) {
				conns[i], err = awaitVerdict(ctx, clients[0], servers[i], true)
				return err
			})
			if err != nil {
				return err
			}
			err = b.change(ctx, &removed, name, "none", servers, func(ctx context.Context, i int) error {
				_, err := conns[i].Read(make([]byte, 1))
				if !errors.Is(err, unix.ECONNRESET) {
					return errors.Join(errors.New("an open connection was not reset"), err)
				}
				_, err = awaitVerdict(ctx, clients[0], servers[i], false)
				return errors.Join(err, conns[i].Close())
			})
			if err != nil {
				return err
			}
		}
		fmt.Printf("label change, %d tasks on three nodes\n  added:   %s\n  removed: %s\n", size.tasks, added, removed)
	}
	return nil
}

// changeCosts contains the duration of each change, and the CPU time that all daemons used for it.
type changeCosts struct {
	took  []time.Duration
	cpuMS []float64
}

// String formats the results.
func (c changeCosts) String() string {
	return stats.Percentiles("%.2f", c.took) + ", daemons' CPU time " + stats.Summary("%.0f", " ms", c.cpuMS)
}

// change sets the label, waits until every server enforces it, and adds the result to costs.
func (b *bench) change(ctx context.Context, costs *changeCosts, service, value string, servers []swarm.Task,
	enforced func(ctx context.Context, server int) error,
) error {
	var daemons []int
	for _, h := range b.lab.Hosts() {
		pid, _ := b.lab.DaemonPid(h) // CPUTime fails if the daemon does not run
		daemons = append(daemons, pid)
	}
	before, err := harness.CPUTime(daemons)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := policy.SetLabels(ctx, b.lab, service, map[string]string{labels.AllowFrom: value}); err != nil {
		return err
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(3) // more probes would take CPU time from the daemons
	for i := range servers {
		group.Go(func() error { return enforced(groupCtx, i) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	costs.took = append(costs.took, time.Since(began))
	// The pause lets the nodes finish the change.
	sleepErr := wait.Sleep(ctx, 100*time.Millisecond)
	after, err := harness.CPUTime(daemons)
	costs.cpuMS = append(costs.cpuMS, 1000*(after-before).Seconds())
	return errors.Join(sleepErr, err)
}

// awaitVerdict connects until the verdict is as expected. It returns an allowed connection after one HTTP response,
// because the server closes a connection on which no request arrives.
func awaitVerdict(ctx context.Context, client, server swarm.Task, allowed bool) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	to := netip.AddrPortFrom(policy.Addrs(server)[0], 80).String()
	for {
		conn, err := netns.Dial(ctx, policy.Namespace(client), "tcp", to)
		switch refused := errors.Is(err, unix.ECONNREFUSED); {
		case err == nil && allowed:
			_, err = conn.Write([]byte(workloads[0].request))
			if err = errors.Join(err, conn.SetDeadline(time.Now().Add(time.Minute))); err == nil {
				_, err = conn.Read(make([]byte, 4096))
			}
			return conn, err
		case refused && !allowed:
			return nil, nil
		case err == nil:
			err = conn.Close()
		case refused:
			err = nil
		}
		if err := errors.Join(err, wait.Sleep(ctx, 2*time.Millisecond)); err != nil {
			return nil, err
		}
	}
}
