// Package discovery uses gossip to track the other nodes of a swarm and their endpoints. It owns the endpoint table,
// the gossip that distributes the table, and the syncer that applies the table to the kernel. It also defines the order
// in which they start after a restart.
//
// The package never joins or leaves a swarm: package cluster manages this node's own membership, role and certificate.
// It opens no sockets or network interfaces itself. The caller provides the syncer's drivers and the gossip transport.
package discovery

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/netsync"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/gossip"
)

const (
	// firstContact bounds how long a restarted node waits for records of other nodes before it changes what an
	// earlier run left in the kernel. Otherwise it would remove entries only because their records have not arrived
	// yet.
	firstContact = 3 * time.Second
	// restoreTimeout bounds how long other nodes keep the old records of a node that restores its tasks.
	restoreTimeout = 15 * time.Second
)

// Config of a Discovery. Every field is required.
type Config struct {
	Self     plan.Self
	Hostname string
	// Epoch is the node's incarnation, higher with every start.
	Epoch uint64
	// Key signs the node's endpoint records. See the function Key.
	Key ed25519.PrivateKey
	// Dir is the directory for the network's files.
	Dir string
	// Syncer has the drivers. New sets Dir, Self, Logger and Source.
	Syncer netsync.Config
	// ManagerFailed is called with the control address of a manager when gossip marks it as failed. Gossip detects a
	// dead machine before a report to it times out.
	ManagerFailed func(addr string)
	// Converged is called with the time until all other nodes had applied a record, or the number of those that did
	// not in time.
	Converged func(took time.Duration, missing int)
	Logger    *slog.Logger
}

// Discovery runs a node's part of the cluster's network.
type Discovery struct {
	cfg      Config
	table    *endpoint.Table
	syncer   *netsync.Syncer
	gossip   *gossip.Gossip // nil before Start
	assigned atomic.Pointer[agent.Agent]
	// members are the ids of the nodes that the managers list, nil until they have sent the list.
	members atomic.Pointer[map[string]struct{}]
	// step is the step of the newest gossip keys in use.
	step atomic.Uint64
	// previousNodes are the nodes with records from an earlier run, until the managers have sent the current list of
	// nodes.
	previousNodes []string
	withdrawn     withdrawn
	// restored is closed once the records of the tasks that survived an earlier run are published.
	restored chan struct{}
	missed   missed
	// held contains the floating addresses that the node holds. selfMu guards it, and orders the node's own records.
	selfMu sync.Mutex
	held   []netip.Addr
}

// New creates the table and the syncer, and loads the endpoint records that an earlier run saved. Start and Run start
// them.
func New(cfg Config) (*Discovery, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the network state directory: %w", err)
	}
	p := &Discovery{cfg: cfg, restored: make(chan struct{}), table: endpoint.New(cfg.Self.ID, cfg.Epoch)}
	p.table.Sign(cfg.Key)
	p.withdrawn.previousConfirmed = cfg.Epoch <= 1 // no earlier run
	f := cfg.Syncer
	f.Dir, f.Self, f.Logger, f.Source = cfg.Dir, cfg.Self, cfg.Logger, p
	f.Overloaded = func() bool { return p.gossip.IsCongested() } // steps run only after Start
	f.Responds = func(id string) bool { return p.Liveness(id).MachineResponds() }
	f.LastResponse = func(id string) time.Time { last, _ := p.lastAnswer(id); return last.Pinged }
	var err error
	if p.syncer, err = netsync.New(f); err != nil {
		return nil, err
	}
	p.table.Hold()
	if err := netsync.LoadEndpoints(cfg.Dir, p.table); err != nil {
		cfg.Logger.Warn("failed to load the saved endpoint table", "error", err)
	}
	p.previousNodes = p.table.Owners()
	return p, nil
}

// Start starts the gossip. It sets the node's identity, table, logger, Admit and MembersChanged in cfg.
func (p *Discovery) Start(cfg gossip.Config) (err error) {
	cfg.NodeID, cfg.Name, cfg.Table = p.cfg.Self.ID, p.cfg.Hostname, p.table
	cfg.Logger, cfg.Admit = p.cfg.Logger, p.Admit
	started := make(chan struct{})
	defer close(started)
	cfg.MembersChanged = func() {
		p.syncer.Trigger()
		<-started
		p.reportFailedManagers()
	}
	if p.gossip, err = gossip.Start(cfg); err != nil {
		return err
	}
	p.publishSelf()
	return nil
}

// Table returns the endpoint table.
func (p *Discovery) Table() *endpoint.Table { return p.table }

// Syncer returns the syncer, which applies the table to the kernel.
func (p *Discovery) Syncer() *netsync.Syncer { return p.syncer }

// GossipStats returns the gossip's statistics.
func (p *Discovery) GossipStats() gossip.Stats { return p.gossip.Stats() }

// Gossip returns the gossip, nil before Start.
func (p *Discovery) Gossip() *gossip.Gossip { return p.gossip }

// SetAgent sets the agent whose assignments the network is planned from. Call it before Run.
func (p *Discovery) SetAgent(a *agent.Agent) {
	p.assigned.Store(a)
	if known := a.Assigned(); known.Cluster != nil { // from an earlier run, like the gossip's keys
		p.setMembers(known.Nodes)
		p.table.Trust(signers(known.Nodes))
		p.step.Store(known.Cluster.GossipKeyRotation.Step)
	}
}

// SetHeld tells the other nodes which floating addresses this node holds, so that they find their outbound gateways.
func (p *Discovery) SetHeld(addrs []netip.Addr) {
	p.selfMu.Lock()
	p.held = addrs
	p.selfMu.Unlock()
	p.publishSelf()
	p.syncer.Trigger()
}

// publishSelf publishes the node's own record, with the addresses of its ingress namespace.
func (p *Discovery) publishSelf() {
	p.selfMu.Lock()
	defer p.selfMu.Unlock()
	self := p.cfg.Self
	v := endpoint.Value{State: endpoint.Ready, Hostname: p.cfg.Hostname, VTEP: self.VTEP,
		RequiresSNAT: self.RequiresSNAT}
	if ingress := p.ingress(); ingress != nil {
		v.Attachments = []endpoint.Attachment{self.MeshAttachment(ingress)}
	}
	if len(p.held) > 0 {
		v.Attachments = append(v.Attachments, endpoint.Attachment{NetworkID: netsync.HeldAddrs, Addrs: p.held})
	}
	before := p.table.At()
	if r := p.table.Set(endpoint.NodeKey, v); before.Before(r.At()) {
		p.gossip.Publish([]endpoint.Record{r})
	}
}

func (p *Discovery) ingress() *api.Network {
	networks, _, _ := p.AssignedObjects()
	for _, n := range networks {
		if n.Spec.Ingress && !n.Removed {
			return n
		}
	}
	return nil
}

// View implements netsync.Source.
func (p *Discovery) View() *endpoint.View { return p.table.View() }

// Revision implements netsync.Source. It returns 0 before the first assignment.
func (p *Discovery) Revision() uint64 {
	if a := p.assigned.Load(); a != nil {
		return a.Revision()
	}
	return 0
}

// Applied implements netsync.Source. It tells the other nodes which records this one follows, and the agent which
// revision. It tells the agent nothing of gossip.OwnNamespace, because the managers do not reassign the addresses
// behind the node's host ports.
func (p *Discovery) Applied(v *endpoint.View, revision uint64, held ...string) {
	p.gossip.SetApplied(v, held...)
	if a := p.assigned.Load(); a != nil {
		a.NetworkApplied(
			revision,
			slices.DeleteFunc(slices.Clone(held),
				func(network string) bool { return network == gossip.OwnNamespace })...)
	}
}

// AssignedObjects implements netsync.Source. It returns what the managers sent to this node, sorted by id.
func (p *Discovery) AssignedObjects() (networks []*api.Network, services []*api.Service, nodes []*api.Node) {
	a := p.assigned.Load()
	if a == nil {
		return nil, nil, nil
	}
	return a.Lists()
}

// ApplyAssignment applies an assignment to the gossip, after the agent has applied it: the nodes to gossip with, the
// gossip keys, and the removed nodes.
func (p *Discovery) ApplyAssignment(a api.Assignment) {
	for _, op := range a.Ops {
		if c, ok := op.Object.(*api.Cluster); ok {
			p.setKeys(c)
		}
	}
	if slices.ContainsFunc(a.Ops, func(op api.Op) bool { return op.Object.ObjectKind() == api.KindNode }) {
		p.followNodes(a.Full)
	}
	p.publishSelf()
}

func (p *Discovery) followNodes(full bool) {
	nodes := p.assigned.Load().Assigned().Nodes
	gone := p.setMembers(nodes)
	p.table.Trust(signers(nodes))
	if full {
		gone = append(gone, p.removedMembers(nodes)...)
	}
	for _, id := range gone {
		p.forget(id)
	}
	p.joinNodes(nodes)
}

// joinNodes makes the gossip contact the other nodes.
func (p *Discovery) joinNodes(nodes map[string]*api.Node) {
	var peers []string
	for _, n := range nodes {
		if n.ID != p.cfg.Self.ID && n.Status.Addr != "" {
			peers = append(peers, n.Status.Addr)
		}
	}
	if len(peers) > 0 {
		p.gossip.Join(peers)
	}
}

// setKeys applies the cluster's gossip keys and triggers a report: the managers wait for it before the next step of a
// key change.
func (p *Discovery) setKeys(c *api.Cluster) {
	if len(c.GossipKeys) == 0 {
		return
	}
	if err := p.gossip.SetKeys(c.GossipKeys); err != nil {
		p.cfg.Logger.Error("failed to update the gossip keys", "error", err)
		return
	}
	if p.step.Swap(c.GossipKeyRotation.Step) != c.GossipKeyRotation.Step {
		p.assigned.Load().RequestReport()
	}
}

// GossipStep returns the last step of the cluster's change of gossip keys that this node has applied.
func (p *Discovery) GossipStep() uint64 { return p.step.Load() }

// removedMembers returns the nodes known from an earlier run that the managers no longer list: they were removed
// while this node was away. Only the first call returns any.
func (p *Discovery) removedMembers(nodes map[string]*api.Node) (gone []string) {
	for _, id := range p.previousNodes {
		if nodes[id] == nil {
			gone = append(gone, id)
		}
	}
	p.previousNodes = nil
	return gone
}

// forget deletes the records of a removed node.
func (p *Discovery) forget(nodeID string) {
	if nodeID == p.cfg.Self.ID {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), firstContact)
	defer cancel()
	if err := p.gossip.Forget(ctx, nodeID); err != nil {
		p.cfg.Logger.Warn("failed to remove a deleted node from the gossip members", "node", nodeID, "error", err)
	}
}

// complete reports whether the table is complete: no owner's writes are missing, and every node that is ready for the
// managers has a record.
func (p *Discovery) complete() bool {
	view := p.table.View()
	_, _, nodes := p.AssignedObjects()
	for _, n := range nodes {
		if _, known := view.Node(n.ID); !known && n.ID != p.cfg.Self.ID && n.Status.State == swarm.NodeStateReady {
			return false
		}
	}
	return len(p.table.IncompleteOwners()) == 0
}
