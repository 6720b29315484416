package dockerapi

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"shoal/control/api"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/store"
)

// bindingProposer handles the requests that end volume bindings. It runs after the authorization, because a deployer
// who may change a service's policy may not change bindings directly.
type bindingProposer struct {
	next  Proposer
	store func() *store.Store
	// responds reports whether a machine is running at the address.
	responds func(ctx context.Context, address string) bool
}

// Propose implements Proposer.
func (p bindingProposer) Propose(ctx context.Context, ops []api.Op) error {
	v, all, probed := p.store().View(), slices.Clip(ops), map[string]bool{}
	for _, op := range ops {
		if s, ok := op.Object.(*api.Service); ok && op.Action != api.ActionDelete {
			all = append(all, localvolumes.EndBindings(v, v.Service(s.ID), s)...)
		}
		n, volume := localvolumes.UnconfirmedStop(v, op)
		if n == nil || probed[n.ID] {
			continue
		}
		probed[n.ID] = true
		port := strconv.Itoa(int(v.Cluster().Ports().Gossip))
		if n.Status.Addr != "" && p.responds(ctx, net.JoinHostPort(n.Status.Addr, port)) {
			return api.Errorf(api.Conflict, "node %s is down, but its machine still responds, so a task may still be "+
				"using volume %s there: bring that node back into the swarm or power it off, or run "+
				"`netctl node rm %[1]s` if the node has left the swarm",
				n.Description.Hostname, volume)
		}
	}
	return p.next.Propose(ctx, all)
}

// machineTimeout is how long machineResponds waits. It includes one retransmission of the SYN packet.
const machineTimeout = 2 * time.Second

// machineResponds reports whether a kernel accepts or refuses a TCP connection. A machine without power does neither.
// Node.Survivors is not enough here: it omits the running tasks of a drained node and of a removed service.
func machineResponds(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: machineTimeout}).DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil || errors.Is(err, syscall.ECONNREFUSED)
}
