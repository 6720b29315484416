//go:build lab

package e2e

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/trace"
	"shoal/overlay/netns"
)

// dropWait is how long a connection that the trace says is not delivered gets to prove the opposite.
const dropWait = 500 * time.Millisecond

// tracedPairs compares the verdict of a trace with a real connection, from each task to each address of every other
// task, to each virtual IP, and to a published port of each host.
func tracedPairs(w *world, tasks map[string][]swarm.Task, published int) {
	targets := map[string]string{} // the id of the task that has each address
	for name, list := range tasks {
		s, err := w.service(name)
		w.must(err)
		for _, v := range s.Endpoint.VirtualIPs {
			targets[net.JoinHostPort(v.Addr.Addr().String(), "80")] = ""
		}
		for _, t := range list {
			for _, a := range t.NetworksAttachments {
				targets[net.JoinHostPort(a.Addresses[0].Addr().String(), "80")] = t.ID
			}
		}
	}
	for _, h := range w.lab.Hosts() {
		targets[net.JoinHostPort(h.Address.String(), strconv.Itoa(published))] = ""
	}
	var connections sync.WaitGroup
	defer connections.Wait()
	for name, list := range tasks {
		for _, from := range list {
			for to, owner := range targets {
				if owner == from.ID {
					continue
				}
				paths := w.trace(w.host(1), from.ID, to, "", false).Paths
				connections.Go(func() {
					if err := agrees(w.Context(), taskOrigin(name, from).namespace, to, paths); err != nil {
						w.Errorf("from %s.%d to %s: %v: %+v", name, from.Slot, to, err, paths)
					}
				})
			}
		}
	}
}

func agrees(ctx context.Context, namespace, to string, paths []trace.Path) error {
	delivered := slices.ContainsFunc(paths, func(p trace.Path) bool { return p.Verdict == trace.Delivered })
	timeout := dropWait
	if delivered {
		timeout = 20 * time.Second
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c, err := netns.Dial(ctx, namespace, "tcp", to)
	if err == nil {
		_ = c.Close()
	}
	if delivered != (err == nil) {
		return fmt.Errorf("the trace says delivered: %v, and the connection's error is %v", delivered, err)
	}
	return nil
}
