package hollow

import (
	"context"
	"crypto/ed25519"
	"errors"
	"maps"
	"net/netip"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/gossip"
)

// followInGossip starts the gossip with the first cluster object, and tells it of keys and nodes.
func (n *node) followInGossip(c *api.Cluster, peers []string) (err error) {
	if len(peers) > 0 {
		n.mu.Lock()
		keys := maps.Clone(n.signers)
		n.mu.Unlock()
		maps.DeleteFunc(keys, func(_ string, k ed25519.PublicKey) bool { return len(k) == 0 })
		n.table.Trust(keys)
	}
	if c != nil && n.gossip.Load() == nil {
		err = n.startGossip(c)
	} else if c != nil {
		err = n.gossip.Load().SetKeys(c.GossipKeys)
	}
	if err == nil && len(peers) > 0 {
		n.gossip.Load().Join(peers)
	}
	return err
}

const gossipPort = 7946

func (n *node) startGossip(c *api.Cluster) error {
	f, pace := n.fleet, gossip.DefaultProfile()
	pace.Scale = f.cfg.GossipScale
	g, err := gossip.Start(gossip.Config{
		NodeID: n.id, Name: n.name, Table: n.table, Bind: netip.AddrPortFrom(n.addr, gossipPort), Keys: c.GossipKeys,
		ServerTLS: ca.MutualServerConfig(n.source), ClientTLS: ca.MutualClientConfig(n.source), Admit: n.admit,
		Sockets: countedSockets{n.sockets, &f.GossipStreams}, Profile: pace,
	})
	if err != nil {
		return err
	}
	n.gossip.Store(g)
	n.publish(endpoint.NodeKey, n.ready(0))
	f.wg.Go(func() { // there is no kernel that would take time to follow
		for f.ctx.Err() == nil {
			changed := n.table.Changed()
			g.SetApplied(n.table.View())
			select {
			case <-changed:
			case <-f.ctx.Done():
			}
		}
	})
	return nil
}

func (n *node) admit(id string) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if _, listed := n.signers[id]; !listed {
		return errors.New("the managers have not told of it")
	}
	return nil
}

// knows reports whether the node has the other one's own record, and counts it as alive.
func (n *node) knows(other *node) bool {
	view := n.table.View()
	_, has := view.Node(other.id)
	return has && !view.Down(other.id)
}

func (n *node) publish(key string, v endpoint.Value) endpoint.Record {
	r := n.table.Set(key, v)
	n.gossip.Load().Publish([]endpoint.Record{r})
	return r
}

func (n *node) ready(slot int) endpoint.Value {
	return endpoint.Value{State: endpoint.Ready, Hostname: n.name, VTEP: n.addr, Slot: slot}
}

func (n *node) endpointOf(t *api.Task) endpoint.Value {
	v := n.ready(t.Slot)
	v.ServiceID, v.ServiceName, v.TaskName = t.ServiceID, t.ServiceName, plan.TaskName(t)
	v.ContainerID = strings.Repeat(t.ID[:8], 8)
	for _, a := range t.NetworksAttachments {
		for _, p := range a.Addresses {
			v.Attachments = append(v.Attachments,
				endpoint.Attachment{NetworkID: a.Network.ID, Addrs: []netip.Addr{p.Addr()}, MAC: plan.MAC(p.Addr())})
		}
	}
	return v
}

// confirmTimeout is how long the agent of a real node waits for the others.
const confirmTimeout = 2 * time.Second

// awaitConfirmed reports a task as running once the other nodes have its record.
func (n *node) awaitConfirmed(r endpoint.Record) {
	ctx, cancel := context.WithTimeout(n.fleet.ctx, confirmTimeout)
	defer cancel()
	_, _ = n.gossip.Load().Confirm(ctx, r) // it runs in any case
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.tasks[r.Key].State == swarm.TaskStateStarting {
		n.setState(r.Key, swarm.TaskStateRunning)
	}
}
