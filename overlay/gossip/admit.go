package gossip

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/hashicorp/memberlist"

	"shoal/internal/wait"
)

const (
	// refusedMax bounds the refused nodes in admission.refusedAddrs.
	refusedMax = 1024
	// removedMax bounds the removed nodes in admission.removed.
	removedMax = 1 << 14
)

// admission decides which nodes with a valid certificate may take part: those that Config.Admit accepts, and the own
// node. It asks again for each request, so a removed member loses access at once.
type admission struct {
	self string
	// admits is Config.Admit. If it is nil, all nodes may take part.
	admits func(nodeID string) error
	// missing wakes rejoinLoop when a node was rejected, or when the live members have changed.
	missing chan struct{}

	mu sync.Mutex
	// refusedAddrs holds the addresses of refused nodes that announced themselves, by id. This node may only not have
	// received their admission yet; rejoinTargets joins them as soon as they are admitted.
	refusedAddrs map[string]string
	// removed holds the nodes that Forget removed.
	removed map[string]struct{}
}

func newAdmission(self string, admits func(string) error) *admission {
	return &admission{self: self, admits: admits, refusedAddrs: map[string]string{}, removed: map[string]struct{}{},
		missing: make(chan struct{}, 1)}
}

// refusal returns why a node may not take part, nil if it may.
func (d *admission) refusal(nodeID string) error {
	if d.admits == nil || nodeID == d.self {
		return nil
	}
	if err := d.admits(nodeID); err != nil {
		return fmt.Errorf("node %s is not allowed to join gossip: %w", nodeID, err)
	}
	return nil
}

// admitted removes the items of refused owners. Other nodes may still hold and send such items for a while, and Serf
// replays old events to new members. If an owner is refused only because it is not known here yet, the next
// comparison of tables brings its items.
func admitted[T any](d *admission, items []T, owner func(T) string) []T {
	return slices.DeleteFunc(items, func(item T) bool { return d.refusal(owner(item)) != nil })
}

// NotifyAlive keeps refused nodes out of the membership, whichever member announces them. An unknown peer in another
// member's list does not affect the rest of the list. It implements memberlist.AliveDelegate and runs with
// memberlist's lock held.
func (d *admission) NotifyAlive(peer *memberlist.Node) error {
	err := d.refusal(peer.Name)
	if err == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, noted := d.refusedAddrs[peer.Name]; noted || len(d.refusedAddrs) < refusedMax {
		d.refusedAddrs[peer.Name] = net.JoinHostPort(peer.Addr.String(), strconv.Itoa(int(peer.Port)))
	}
	wait.Wake(d.missing)
	return err
}

func (d *admission) hasRefused() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.refusedAddrs) > 0
}

// takeAdmitted removes and returns the addresses of nodes that were refused and may take part now.
func (d *admission) takeAdmitted() (addrs []string) {
	d.mu.Lock()
	late := maps.Clone(d.refusedAddrs)
	d.mu.Unlock()
	for id, addr := range late {
		if d.refusal(id) != nil {
			continue
		}
		addrs = append(addrs, addr)
		d.mu.Lock()
		delete(d.refusedAddrs, id)
		d.mu.Unlock()
	}
	return addrs
}

// remove marks a node as removed from the cluster.
func (d *admission) remove(nodeID string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.removed) >= removedMax {
		clear(d.removed) // memberlist has dropped them by now
	}
	d.removed[nodeID] = struct{}{}
	delete(d.refusedAddrs, nodeID)
}

func (d *admission) isRemoved(nodeID string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, gone := d.removed[nodeID]
	return gone
}
