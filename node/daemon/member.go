package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/internal/connlimit"
	"shoal/node/addresses"
	"shoal/node/agent"
	"shoal/node/cluster"
	"shoal/node/containers"
	"shoal/node/discovery"
	"shoal/node/netview"
	"shoal/node/peer"
	"shoal/node/plan"
	"shoal/node/proxy"
	"shoal/node/usage"
	"shoal/node/volumemove"
	"shoal/node/vrrp"
	"shoal/overlay/gossip"
	"shoal/overlay/selftest"
)

// member implements cluster.MemberAgent: a member's agent and network, with the kernel drivers and sockets that they
// use.
type member struct {
	*discovery.Discovery
	d      *Daemon
	cfg    cluster.MemberConfig
	agent  *agent.Agent
	self   plan.Self
	kernel Kernel
	names  Names
	// proxy is nil on a simulated node.
	proxy *proxy.Client
	// vrrp and candidate are nil on a simulated node.
	vrrp      *vrrp.Client
	candidate *addresses.Candidate
	prober    *selftest.Prober
	// peerServer answers queries of other nodes about this one's network, peerClient sends such queries.
	peerServer *peer.Server
	peerClient *peer.Client
	meter      *netview.Meter
	keys       *encryptionKeys
	mover      *volumemove.Mover
	// sampler is nil before Start.
	sampler atomic.Pointer[usage.Sampler]
}

// NewMemberAgent implements cluster.Daemon.
func (d *Daemon) NewMemberAgent(cfg cluster.MemberConfig) (_ cluster.MemberAgent, err error) {
	n := &member{d: d, cfg: cfg, meter: &netview.Meter{}}
	n.mover = volumemove.New(cfg.State.NodeID, moverNode{n}, d.volumes, d.cfg.Logger)
	if err := n.startNetwork(); err != nil {
		return nil, err
	}
	if n.agent, err = d.newAgent(n.self, n.Syncer(), n.Discovery, false); err != nil {
		return nil, errors.Join(err, n.closeNetwork())
	}
	return n, nil
}

// Start implements cluster.MemberAgent. The caller holds d.switching.
func (n *member) Start(ctx context.Context, run func(func())) {
	a := n.agent
	n.SetAgent(a)
	n.d.mover.Store(n.mover) // before the first task can mount a volume
	started := make(chan struct{})
	run(func() { a.Run(ctx, started) })
	<-started
	n.d.running.Store(&running{agent: a, syncer: n.Syncer(), discovery: n.Discovery, meter: n.meter})
	a.Refresh()        // a container may have started since the agent has looked
	if n.vrrp != nil { // the first step must know them, or it would close the connections through this gateway
		known := make(chan struct{})
		run(func() { n.publishHeldAddresses(ctx, sync.OnceFunc(func() { close(known) })) })
		<-known
	}
	run(func() { n.Run(ctx, n.prober.Run) })
	run(func() { a.WatchPaths(ctx, n.d.volumes.PathInventory) })
	run(func() { n.runStandbys(ctx) })
	run(func() { n.keys.retry(ctx, n.Syncer().Trigger, n.d.cfg.Logger) })
	if sampler := n.d.newSampler(a, n.Syncer(), n.proxyStats); sampler != nil {
		n.sampler.Store(sampler)
		run(func() { sampler.Run(ctx) })
	}
}

func (n *member) Agent() *agent.Agent           { return n.agent }
func (n *member) Network() *discovery.Discovery { return n.Discovery }
func (n *member) Usage() []api.Usage            { return n.sampler.Load().Usage() }

// Follow implements cluster.MemberAgent.
func (n *member) Follow(ctx context.Context, a api.Assignment) {
	for _, op := range a.Ops {
		if c, ok := op.Object.(*api.Cluster); ok {
			n.setEpochs(c.EncryptionKeys)
		}
	}
	outdated := n.agent.OutdatedVolumes()
	n.ApplyAssignment(a)
	if !maps.Equal(outdated, n.agent.OutdatedVolumes()) {
		n.agent.RequestReport()
	}
	known := n.agent.Assigned()
	n.d.clusterVolumes.Assign(ctx, n.self.ID, known.ClusterVolumes, known.Secrets)
	n.mover.Follow(ctx)
	n.d.standbys.Wake()
	if slices.ContainsFunc(a.Ops, func(op api.Op) bool { return op.Object.ObjectKind() == api.KindService }) {
		n.agent.CheckPaths()
	}
}

// Close implements cluster.MemberAgent.
func (n *member) Close() error {
	n.d.running.Store(nil)
	n.mover.Close()
	n.d.mover.Store(nil)
	return n.closeNetwork()
}

// targets returns the nodes to which the data path is tested.
func (n *member) targets() selftest.Targets {
	_, _, nodes := n.AssignedObjects()
	t := plan.ProbeTargets(n.Syncer().Self(), nodes, n.Table().View().Down)
	t.DroppedBy, t.Direct = n.Syncer().DataPathDroppedBy(), n.Syncer().DirectTargets()
	return t
}

// lacksOverlay implements gossip.Config.LacksOverlay.
func (n *member) lacksOverlay(ctx context.Context, nodeID string) bool {
	_, _, nodes := n.AssignedObjects()
	self := n.Syncer().Self()
	addr, ok := plan.ProbeTarget(self, nodes, nodeID)
	return ok && selftest.IsMissing(ctx, self.ProbeNamespace(), addr)
}

// setEpochs creates and drops keys of this node to match the valid epochs. After an error, such as a full disk,
// encrypted networks are not carried until a retry succeeds.
func (n *member) setEpochs(e api.KeyEpochs) {
	changed, err := n.keys.follow(e)
	if err != nil {
		n.d.cfg.Logger.Error("failed to update the keys for encrypted networks", "epoch", e.Current, "error", err)
	}
	if changed {
		n.Syncer().Trigger()
	}
}

// Describe adds the load, the devices and the state of the gossip and encryption keys to the report. While the kernel
// fails to create WireGuard devices, it reports that the node cannot encrypt.
func (n *member) Describe(r *api.NodeReport) {
	r.Busy, r.GossipStep = n.sampler.Load().Busy(), n.GossipStep()
	r.Encryption = n.keys.report(n.self.ID, n.Syncer().Desired().SendingEpoch)
	if n.candidate != nil {
		r.Addresses = n.candidate.Report()
	}
	r.Paths, r.OutdatedVolumes = n.agent.Paths(), n.agent.OutdatedVolumes()
	r.LAN, r.DNSServers = n.Syncer().LANReport(), n.d.files.upstreams()
	if n.d.host.DevicePaths != nil {
		r.DevicePaths = n.d.host.DevicePaths()
	}
	condition := n.Syncer().EncryptionError()
	if condition == nil || n.keys.missing != nil {
		return
	}
	missing := maps.Clone(r.Capabilities.Missing)
	if missing == nil {
		missing = map[string]string{}
	}
	missing[api.MissingEncryption] = condition.Error()
	r.Capabilities.Encryption, r.Capabilities.Missing = nil, missing
}

// closeNetwork ends the gossip and closes the kernel drivers. The kernel state, the tasks' DNS server, the
// proxy and the VRRP process stay for the next run, or for clearNetwork.
func (n *member) closeNetwork() error {
	n.peerClient.Close()
	n.names.Close()
	n.meter.Close()
	if n.proxy != nil {
		n.proxy.Close()
	}
	if n.vrrp != nil {
		n.vrrp.Close()
	}
	return errors.Join(n.Gossip().Shutdown(), n.peerServer.Close(), n.kernel.Close())
}

// session returns the session with the leader, which attaches containers to networks. It is nil outside a cluster.
func (d *Daemon) session() containers.Cluster {
	if s := d.cluster.Parts().Session; s != nil {
		return s
	}
	return nil
}

// member returns the member's agent and network, nil outside a cluster and before the first assignment.
func (d *Daemon) member() *member {
	n, _ := d.cluster.Parts().MemberAgent.(*member)
	return n
}

// agent returns the agent that runs the cluster's tasks on this node. It is nil outside a cluster, and before the first
// assignment.
func (d *Daemon) agent() *agent.Agent {
	if n := d.member(); n != nil {
		return n.agent
	}
	return nil
}

// startNetwork starts the node's part of the cluster's network. The loops start later, with Start.
func (n *member) startNetwork() error {
	if err := n.openKernel(); err != nil {
		return err
	}
	if err := n.newMembership(); err != nil {
		return errors.Join(err, n.kernel.Close())
	}
	n.setEpochs(n.cfg.Cluster.EncryptionKeys)
	n.prober = selftest.New(selftest.Config{
		Targets: n.targets, UseSoftwareChecksums: n.Syncer().FillChecksums, Logger: n.d.cfg.Logger,
		UseDirect: n.Syncer().SetDirectNodes,
		RoundTrip: func(id string) time.Duration { return n.Gossip().RoundTrip(id) }, // gossip starts below
		Report:    n.d.capabilities.setSelfTest,
	})
	n.peerServer = peer.NewServer(n.d.peerRouter(n.mover), n.Admit, n.d.cfg.Logger)
	if err := n.startGossip(); err != nil {
		n.names.Close()
		return errors.Join(err, n.peerServer.Close(), n.kernel.Close())
	}
	n.peerClient = peer.NewClient(n.cfg.Credentials, n.Gossip().Dial)
	return nil
}

// openKernel opens the kernel and describes the node as a member of its cluster.
func (n *member) openKernel() (err error) {
	state, self := n.cfg.State, n.cfg.Self
	if self.Number == 0 {
		return errors.New("the managers have not assigned a node number to this node")
	}
	n.self = n.d.self()
	n.self.ID, n.self.Number, n.self.Ports, n.self.Probes = state.NodeID, self.Number, n.cfg.Cluster.Ports(), true
	if n.self.VTEP, err = netip.ParseAddr(state.DataPathAddr); err != nil {
		return fmt.Errorf("parse the data path address: %w", err)
	}
	if local := state.Local(n.self.VTEP); local != n.self.VTEP {
		n.self.PrivateVTEP = local
	}
	n.kernel, err = n.d.openKernel(&n.self)
	return err
}

// newMembership creates the endpoint table and the syncer with the node's drivers.
func (n *member) newMembership() (err error) {
	host, dir := n.d.host, n.d.path("network")
	if n.keys, err = loadEncryptionKeys(filepath.Join(dir, "tunnel.json"), host.Unsupported.Encryption); err != nil {
		n.d.cfg.Logger.Warn("failed to load the keys for encrypted networks, creating new keys", "error", err)
	}
	if n.names, err = host.StartNames(); err != nil {
		return err
	}
	drivers := n.d.syncerConfig(n.kernel, n.self, n.names)
	drivers.Encryption, drivers.HTTP = n.keys.plan, &httpSource{member: n}
	if n.proxy = n.d.newProxy(); n.proxy != nil {
		drivers.Proxy = n.proxy
	}
	if n.vrrp = n.d.newVRRP(); n.vrrp != nil {
		n.candidate = addresses.New(addressSource{n}, n.vrrp)
		drivers.Floating, drivers.Claims = n.candidate, n.vrrp
	}
	n.Discovery, err = discovery.New(discovery.Config{
		Self: n.self, Hostname: n.d.cfg.Hostname, Epoch: n.cfg.State.Epoch, Key: n.cfg.EndpointKey, Dir: dir,
		Syncer: drivers, ManagerFailed: n.cfg.Session.Abandon, Converged: n.d.metrics.Converged,
		Logger: n.d.cfg.Logger,
	})
	if err != nil {
		n.names.Close()
	}
	return err
}

func (n *member) startGossip() error {
	state, creds := n.cfg.State, n.cfg.Credentials
	addr, err := netip.ParseAddrPort(state.AdvertiseAddr)
	if err != nil {
		return fmt.Errorf("parse the advertised address: %w", err)
	}
	profile := gossip.DefaultProfile()
	profile.Scale = n.d.cfg.GossipScale
	at := netip.AddrPortFrom(state.Local(addr.Addr()), n.cfg.Cluster.Ports().Gossip)
	err = n.Discovery.Start(gossip.Config{
		Bind: at, Advertise: addr.Addr(), Keys: n.cfg.Cluster.GossipKeys, Profile: profile,
		ServerTLS: connlimit.TLS(ca.MutualServerConfig(creds)), ClientTLS: ca.MutualClientConfig(creds),
		HealthChanged: func(health gossip.Health) {
			n.d.capabilities.setNetworkConditions("gossip", healthConditions(health, n.d.cfg.BusyAt))
		},
		Sockets:  gossipSockets{state.Sockets(n.d.host.Underlay)},
		Handlers: map[string]func(*tls.Conn){peer.Protocol: n.peerServer.ServeConn},

		LacksOverlay: n.lacksOverlay,
	})
	return cluster.PortError(err, at.Port(),
		"create the swarm on a node whose shoald uses another --gossip-port")
}

// gossipStreams bounds the streams that one node may have open to the gossip port. A manager's sessions with
// containers take 24 of them, see peer.Client.
const gossipStreams = 48

// gossipSockets limits the streams of unknown peers.
type gossipSockets struct{ gossip.Sockets }

// Listen implements gossip.Sockets.
func (s gossipSockets) Listen(network, addr string) (net.Listener, error) {
	l, err := s.Sockets.Listen(network, addr)
	if err != nil {
		return nil, err
	}
	return connlimit.Listen(l, connlimit.Limits{PerNode: gossipStreams}, nil), nil
}
