//go:build lab

package e2e

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/overlay/netns"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const (
	onlyService, onlyVolume = "only-web", "only-data"
	onlyPort                = 8287
	// heldTimeout is the timeout of a client that waits for a replacement task.
	heldTimeout = 9 * time.Second
)

// onlyReplica checks that clients that never retry lose no connection while the only task of a service is drained,
// updated and moved with its volume. After a crash, the service must refuse connections instead.
func onlyReplica(w *world) {
	moves, err := strconv.Atoi(cmp.Or(os.Getenv("SHOAL_REPLACEMENTS"), "1"))
	w.must(err)
	id := w.network6("only-net", true)
	task := w.start(onlyService, 1, attached(id), published(onlyPort, network.TCP), func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{labels.Move: string(swarm.UpdateOrderStopFirst)}
		s.TaskTemplate.RestartPolicy.Delay = new(time.Hour) // the final crash must last
	})[0]
	w.Cleanup(w.removeOnlyVolumes)
	routes := w.routesToOnlyReplica(id, w.hostname(task.NodeID))
	prober := load.Start(w.Context(), labtest.Within(5*time.Millisecond), routes...)
	defer prober.Stop()
	replace := func(what string, begin func()) {
		w.Helper()
		old := task.ID
		begin()
		w.eventually(30*time.Second, what+" replaces the task", func() error {
			if task = w.running(onlyService, 1, 30*time.Second)[0]; task.ID == old {
				return errors.New("the old task still runs")
			}
			return nil
		})
		w.must(prober.WaitEnded(w.Context(), time.Now()))
	}

	drained := task.NodeID
	defer w.setAvailability(drained, swarm.NodeAvailabilityActive)
	replace("a drain", func() { w.setAvailability(drained, swarm.NodeAvailabilityDrain) })
	w.setAvailability(drained, swarm.NodeAvailabilityActive)
	for range 3 * moves {
		replace("an update", w.updateOnlyReplica)
	}
	for range moves {
		replace("a volume move", func() { w.moveOnlyVolume(w.hostname(task.NodeID)) })
	}
	prober.Stop()
	w.lostNothing(prober, fmt.Sprintf("a drain, %d updates and %d volume moves", 3*moves, moves))

	w.must(syscall.Kill(pid(task), syscall.SIGKILL))
	w.eventually(10*time.Second, "the next task is prepared", func() error {
		tasks, err := w.tasks(map[string][]string{"service": {onlyService}, "desired-state": {"ready"}})
		if err == nil && (len(tasks) != 1 || tasks[0].Status.State != swarm.TaskStateReady) {
			err = fmt.Errorf("the tasks are %+v", tasks)
		}
		return err
	})
	for _, r := range routes {
		began := time.Now()
		_, err := r.Ask(w.Context())
		if took := time.Since(began); !errors.Is(err, syscall.ECONNREFUSED) || took >= labtest.Within(load.Timeout) {
			w.Errorf("after a crash, a connection %s ends after %s with: %v", r.Name, took, err)
		}
	}
}

// routesToOnlyReplica returns working routes over IPv4 and IPv6: to the published port of each host, and to the virtual
// IPs from a task on each host that will not be drained.
func (w *world) routesToOnlyReplica(networkID, drained string) (routes []*load.Route) {
	add := func(from, address string, dial load.Dialer) {
		routes = append(routes, &load.Route{Name: "from " + from + " to " + address,
			Ask: load.AskerWithin(labtest.Within(heldTimeout), address, dial)})
	}
	for _, h := range slices.Concat(w.lab.Hosts(), six(w.lab.Hosts())) {
		add("outside", target(h, onlyPort), nil)
	}
	service, err := w.service(onlyService)
	w.must(err)
	w.create("only-client", 0, global, attached(networkID), func(s *swarm.ServiceSpec) {
		s.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.hostname!=" + drained}}
	})
	for _, client := range w.running("only-client", len(w.lab.Hosts())-1, 30*time.Second) {
		for _, vip := range virtuals(service, networkID) {
			add(w.hostname(client.NodeID), net.JoinHostPort(vip, "80"),
				func(ctx context.Context, kind, address string) (net.Conn, error) {
					return netns.Dial(ctx, fmt.Sprintf("/proc/%d/ns/net", pid(client)), kind, address)
				})
		}
	}
	for _, r := range routes {
		w.eventually(10*time.Second, "a response "+r.Name, func() error {
			_, err := r.Ask(w.Context())
			return err
		})
	}
	return routes
}

func (w *world) setAvailability(nodeID string, availability swarm.NodeAvailability) {
	w.Helper()
	// The leader also writes to the node, so the version can be out of date.
	w.eventually(10*time.Second, "set the availability of a node", func() error {
		var node swarm.Node
		w.must(w.call(http.MethodGet, "/nodes/"+nodeID, nil, &node))
		node.Spec.Availability = availability
		return w.call(http.MethodPost, fmt.Sprintf("/nodes/%s/update?version=%d", nodeID, node.Version.Index),
			node.Spec, nil)
	})
}

// updateOnlyReplica starts an update with the default settings. The first update adds the volume, which would have
// kept the task on the drained node.
func (w *world) updateOnlyReplica() {
	_, err := web.Change(w.Context(), w.lab, onlyService, func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{labels.Volume: labels.VolumeStay}
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{
			{Type: mount.TypeVolume, Source: onlyVolume, Target: "/data"}}
		s.TaskTemplate.ForceUpdate++
	})
	w.must(err)
}

// moveOnlyVolume moves the volume to the next host, and waits until the move has finished.
func (w *world) moveOnlyVolume(from string) {
	source, err := w.lab.Host(from)
	w.must(err)
	to := w.host(source.Index%len(w.lab.Hosts()) + 1)
	var move api.VolumeMoveStatus
	w.eventually(15*time.Second, "the move starts", func() error { // the node must have reported the volume
		return w.call(http.MethodPost, "/shoal/volumes/moves?name="+onlyVolume+"&node="+to.Name, nil, &move)
	})
	w.eventually(30*time.Second, "the move finishes", func() error {
		w.must(w.call(http.MethodGet, "/shoal/volumes/moves/"+move.ID, nil, &move))
		if !move.Finished || move.Phase != api.MoveCommitted {
			return fmt.Errorf("its status is %+v", move)
		}
		return nil
	})
}

// removeOnlyVolumes removes the volume and the old copies that its moves have left.
func (w *world) removeOnlyVolumes() {
	for _, h := range w.lab.Hosts() {
		w.eventually(15*time.Second, "remove the volumes of "+h.Name, func() error {
			ctx, cancel := w.request()
			defer cancel()
			var list volume.ListResponse
			err := h.Call(ctx, http.MethodGet, "/volumes", nil, &list)
			for _, v := range list.Volumes {
				if strings.HasPrefix(v.Name, onlyVolume) {
					err = errors.Join(err, h.Call(ctx, http.MethodDelete, "/volumes/"+v.Name, nil, nil))
				}
			}
			return err
		})
	}
}

func (w *world) lostNothing(prober *load.Prober, during string) {
	var lost []load.Sample
	var slowest time.Duration
	all := prober.Samples()
	for _, s := range all {
		slowest = max(slowest, s.Ended.Sub(s.Began))
		if s.Failed != "" {
			lost = append(lost, s)
		}
	}
	w.Logf("%d of %d connections were lost in %s, and the slowest took %s", len(lost), len(all), during,
		load.Round(slowest))
	if len(lost) > 0 {
		w.Error(load.Details(lost, all[0].Began))
	}
}
