//go:build lab

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
)

// TestMajorityWiped is the worst day: of three managers and a worker two managers lose their
// power, one of them its disk too. The survivor shows what it knows and is made the only manager;
// what runs does not notice; and the two others come back, one with the old state, one with none.
func TestMajorityWiped(t *testing.T) {
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-worst", Prefix: "swst", Subnet: "10.84.0.0/24", Hosts: 4},
		"whoami.tar")
	w := &world{T: t, lab: l, api: l.Hosts()[0]}
	before := w.start("worst-web", 8, published(8240, network.TCP))
	survivor, wiped, stale, worker := w.host(1), w.host(2), w.host(3), w.host(4)
	w.must(l.PowerCut(t.Context(), wiped))
	w.must(l.PowerCut(t.Context(), stale))
	w.must(l.KillDaemon(t.Context(), survivor))
	w.must(l.StartDaemon(t.Context(), survivor))
	w.lastKnown(survivor)

	w.noneLost(8240, survivor, worker)
	prober := load.Start(t.Context(), 5*time.Millisecond, w.routes(8240, survivor, worker)...)
	began := time.Now()
	req := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", ForceNewCluster: true}
	w.must(w.call(http.MethodPost, "/swarm/init", req, nil))
	t.Logf("the survivor is a cluster of its own after %s", time.Since(began).Round(time.Millisecond))
	var after []swarm.Task
	w.eventually(time.Minute, "all tasks run on hosts that live", func() error {
		after = w.running("worst-web", 8, time.Minute)
		for _, task := range after {
			if name := w.hostname(task.NodeID); name != survivor.Name && name != worker.Name {
				return fmt.Errorf("task %s is still on %s", task.ID, name)
			}
		}
		return nil
	})
	prober.Stop()
	bill := load.Measure(prober.Samples(), began, time.Now(), time.Now())
	t.Logf("until all tasks ran again: %s", bill)
	if bill.During.Requests == 0 || len(bill.During.Failures) > 0 {
		t.Errorf("of %d requests were lost:\n%s", bill.During.Requests, load.Details(bill.During.Failures, began))
	}
	w.undisturbed(before, after, survivor, worker)
	w.comeBack(wiped, stale)
	w.restoreAll(worker)
	w.removeWhileOff(worker)
}

// removeWhileOff removes a worker whose daemon is stopped. When the daemon returns, it must stop the tasks and the
// published port, and keep the node's volumes and its standalone container.
func (w *world) removeWhileOff(worker lab.Host) {
	ctx, port := w.Context(), w.routes(8240, worker)[0]
	w.must(worker.LoadImage(ctx, labtest.Program(w, "whoami.tar")))
	w.must(worker.Call(ctx, http.MethodPost, "/volumes/create", map[string]string{"Name": "kept"}, nil))
	w.must(worker.Call(ctx, http.MethodPost, "/containers/create?name=own",
		map[string]string{"Image": "shoal/whoami:latest"}, nil))
	w.must(worker.Call(ctx, http.MethodPost, "/containers/own/start", nil, nil))
	n, err := w.node(worker.Name)
	w.must(err)
	w.must(w.lab.KillDaemon(ctx, worker))
	w.must(w.call(http.MethodDelete, "/nodes/"+n.ID+"?force=1", nil, nil))
	w.must(w.lab.StartDaemon(ctx, worker))
	w.eventually(time.Minute, "the removed worker stops", func() error {
		var info struct{ Swarm swarm.Info }
		var running []struct{ Names []string }
		err := errors.Join(worker.Call(ctx, http.MethodGet, "/info", nil, &info),
			worker.Call(ctx, http.MethodGet, "/containers/json", nil, &running))
		if !strings.Contains(info.Swarm.Error, "was removed") || len(running) != 1 || running[0].Names[0] != "/own" {
			return errors.Join(err, fmt.Errorf("it reports %q, and runs %v", info.Swarm.Error, running))
		}
		if _, err := port.Ask(ctx); err == nil {
			return errors.New("it still serves the published port")
		}
		return nil
	})
	w.must(worker.Call(ctx, http.MethodPost, "/swarm/leave", nil, nil))
	w.must(worker.Call(ctx, http.MethodGet, "/volumes/kept", nil, nil))
	w.must(worker.Call(ctx, http.MethodDelete, "/containers/own?force=1", nil, nil))
}

// restoreAll loses every manager with its disk. A machine with the address of one of them gets the
// backup, and the worker's tasks do not notice.
func (w *world) restoreAll(worker lab.Host) {
	w.api = w.host(1)
	before := w.running("worst-web", 4, time.Minute)
	var saved bytes.Buffer
	w.must(snapshot(w.Context(), w.api, http.MethodGet, nil, &saved))
	if err := snapshot(w.Context(), w.api, http.MethodPost, bytes.NewReader(saved.Bytes()), io.Discard); err == nil {
		w.Error("a manager takes an address together with a backup, and ignores it")
	}
	for _, h := range w.lab.Hosts()[:3] {
		w.must(w.lab.PowerCut(w.Context(), h))
		w.wipe(h)
	}
	w.must(w.lab.Plug(w.Context(), w.api))
	w.must(w.lab.StartDaemon(w.Context(), w.api))
	w.must(w.api.LoadImage(w.Context(), labtest.Program(w, "whoami.tar")))
	w.must(snapshot(w.Context(), w.api, http.MethodPost, &saved, io.Discard))
	w.eventually(30*time.Second, "the worker is back", func() error {
		n, err := w.node(worker.Name)
		if err == nil && n.Status.State != swarm.NodeStateReady {
			err = fmt.Errorf("it is %s", n.Status.State)
		}
		return err
	})
	w.undisturbed(before, w.running("worst-web", 4, time.Minute), worker)
}

// snapshot is what netctl does to save and restore.
func snapshot(ctx context.Context, h lab.Host, method string, body io.Reader, out io.Writer) error {
	req, err := http.NewRequestWithContext(
		ctx, method, "http://shoal/shoal/snapshot?advertise="+h.Address.String(), body)
	if err != nil {
		return err
	}
	resp, err := h.Client().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		raw, _ := io.ReadAll(resp.Body)
		return fmt.Errorf("%s snapshot on %s: %s %s", method, h.Name, resp.Status, raw)
	}
	_, err = io.Copy(out, resp.Body)
	return err
}

// wipe takes a host's memory of every cluster.
func (w *world) wipe(h lab.Host) {
	w.Helper()
	for _, part := range []string{"membership.json", "certificates", "raft", "agent", "network", "containers"} {
		w.must(os.RemoveAll(filepath.Join(h.Dir, part)))
	}
}

// lastKnown waits until a manager without majority shows what was there, and says that it is old.
func (w *world) lastKnown(survivor lab.Host) {
	w.Helper()
	w.eventually(20*time.Second, "the survivor shows the last known state", func() error {
		var info struct{ Swarm swarm.Info }
		err := w.call(http.MethodGet, "/info", nil, &info)
		if err == nil && info.Swarm.Error == "" {
			err = errors.New("it does not say that its state may be old")
		}
		if err != nil {
			return err
		}
		if _, err := w.service("worst-web"); err != nil {
			return err
		}
		nodes, err := get[[]swarm.Node](w, "/nodes", nil)
		for _, n := range nodes {
			if (n.Status.State == swarm.NodeStateReady) != (n.Description.Hostname == survivor.Name) {
				return fmt.Errorf("%s is %s", n.Description.Hostname, n.Status.State)
			}
		}
		if len(nodes) != 4 {
			return fmt.Errorf("%d nodes, not 4: %w", len(nodes), err)
		}
		return err
	})
	if err := w.call(http.MethodPost, "/services/create", define("worst-no", 1), nil); err == nil {
		w.Error("a write is acknowledged without a majority")
	}
}

// noneLost waits until nobody is sent to the dead any more.
func (w *world) noneLost(port int, hosts ...lab.Host) {
	w.Helper()
	routes := w.routes(port, hosts...)
	w.eventually(time.Minute, "the hosts that live know who is dead", func() error {
		for range 40 {
			for _, r := range routes {
				if _, err := r.Ask(w.Context()); err != nil {
					return fmt.Errorf("%s: %w", r.Name, err)
				}
			}
		}
		return nil
	})
}

// routes ask a published port through hosts.
func (w *world) routes(port int, hosts ...lab.Host) (routes []*load.Route) {
	for _, h := range hosts {
		routes = append(
			routes,
			&load.Route{
				Name: "through " + h.Name,
				Ask:  load.AskerWithin(labtest.Within(3*time.Second), target(h, port), nil),
			},
		)
	}
	return routes
}

// undisturbed: tasks on hosts that lived are the ones that they were.
func (w *world) undisturbed(before, after []swarm.Task, hosts ...lab.Host) {
	w.Helper()
	lived := map[string]bool{}
	for _, h := range hosts {
		n, err := w.node(h.Name)
		w.must(err)
		lived[n.ID] = true
	}
	now := ids(after)
	kept := 0
	for _, task := range before {
		if !lived[task.NodeID] {
			continue
		}
		if kept++; now[task.ID] != pid(task) {
			w.Errorf("task %s was process %d and is %d", task.ID, pid(task), now[task.ID])
		}
	}
	if kept == 0 {
		w.Error("no task ran on a host that lived")
	}
}

// comeBack: a manager with the old state becomes a worker by itself and can be promoted; one
// without any joins as a new one. Then the cluster survives the loss of its survivor.
func (w *world) comeBack(wiped, stale lab.Host) {
	w.wipe(wiped)
	for _, h := range []lab.Host{stale, wiped} {
		w.must(w.lab.Plug(w.Context(), h))
		w.must(w.lab.StartDaemon(w.Context(), h))
	}
	w.eventually(30*time.Second, "the manager with the old state is a worker", func() error {
		n, err := w.node(stale.Name)
		if err == nil && (n.Status.State != swarm.NodeStateReady || n.Spec.Role != swarm.NodeRoleWorker) {
			err = fmt.Errorf("it is a %s and %s", n.Spec.Role, n.Status.State)
		}
		return err
	})
	w.must(wiped.LoadImage(w.Context(), labtest.Program(w, "whoami.tar")))
	var cluster swarm.Swarm
	w.must(w.call(http.MethodGet, "/swarm", nil, &cluster))
	w.must(wiped.Call(w.Context(), http.MethodPost, "/swarm/join", swarm.JoinRequest{
		ListenAddr: "0.0.0.0:2377", AdvertiseAddr: wiped.Address.String(), JoinToken: cluster.JoinTokens.Manager,
		RemoteAddrs: []string{net.JoinHostPort(w.host(1).Address.String(), "2377")},
	}, nil))
	n, err := w.node(stale.Name)
	w.must(err)
	n.Spec.Role = swarm.NodeRoleManager
	w.must(w.call(http.MethodPost, fmt.Sprintf("/nodes/%s/update?version=%d", n.ID, n.Version.Index), n.Spec, nil))
	w.eventually(30*time.Second, "three managers answer", func() error { return w.reachable(3) })
	w.must(w.lab.KillDaemon(w.Context(), w.host(1)))
	w.api = wiped
	w.eventually(20*time.Second, "a write without the survivor", func() error { return w.scale("worst-web", 4) })
	w.running("worst-web", 4, time.Minute)
	w.must(w.lab.StartDaemon(w.Context(), w.host(1)))
}

// node is the newest node with the host's name.
func (w *world) node(name string) (found swarm.Node, err error) {
	nodes, err := get[[]swarm.Node](w, "/nodes", nil)
	for _, n := range nodes {
		if n.Description.Hostname == name && n.CreatedAt.After(found.CreatedAt) {
			found = n
		}
	}
	if err == nil && found.ID == "" {
		err = fmt.Errorf("no node is called %s", name)
	}
	return found, err
}

// reachable says whether that many managers answer.
func (w *world) reachable(want int) error {
	nodes, err := get[[]swarm.Node](w, "/nodes", nil)
	answer := 0
	for _, n := range nodes {
		if n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityReachable {
			answer++
		}
	}
	if err == nil && answer != want {
		err = fmt.Errorf("%d managers answer", answer)
	}
	return err
}
