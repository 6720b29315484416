package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/ca"
	"shoal/control/dispatch"
	"shoal/control/dockerapi"
	"shoal/control/manager"
	"shoal/control/rpc"
	"shoal/dns/server"
	"shoal/internal/connlimit"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/csi"
	"shoal/node/engineapi"
	"shoal/node/logs"
	"shoal/node/membership"
	"shoal/node/metrics"
	"shoal/node/netsync"
	"shoal/node/netview"
	"shoal/node/peer"
	"shoal/node/plan"
	"shoal/node/plugins"
	"shoal/node/volume"
	"shoal/overlay/gossip"
	"shoal/overlay/selftest"
)

// This file puts the node together: it shows which part gets what from which other. Host has what comes from the
// machine. The rest of the package starts and stops the parts.

// newAPI returns what answers on the API socket: both halves of the Docker API, and Shoal's own views. It also loads
// the containers outside services, for which the agent asks.
func (d *Daemon) newAPI() (_ http.Handler, err error) {
	cluster := dockerapi.New(dockerapi.Config{
		Store: d.shownStore, Proposer: d, Lifecycle: d, LocalNetworks: localNetworks{d},
		ResolveError: d.images.ResolveError, AddressPools: d.cfg.AddressPools, SubnetSize: d.cfg.SubnetSize,
		Logs: d.clusterLogs().Serve,
	})
	events := engineapi.OpenEvents(d.path("events"), d.cfg.Logger)
	d.containers = agent.NewContainers(d.host.Runtime, events.EmitContainer)
	d.emitNetwork, d.followCluster = events.EmitNetwork, func(ctx context.Context) { cluster.Events(ctx, events.Add) }
	d.saveEvents = func(ctx context.Context) { events.Save(ctx, d.cfg.Logger) }
	kernel := &volume.Machine{}
	d.installed, err = plugins.Open(plugins.Config{
		Dir: d.path("plugins"), SocketDir: filepath.Join(d.cfg.ExecDir, "plugins"), Runtime: d.host.Runtime,
		Kernel: kernel, Volumes: func(plugin string) []volume.Volume { return d.volumes.VolumesOf(plugin) },
		Emit: events.EmitPlugin, Logger: d.cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	d.volumes, err = volume.Open(volume.Config{
		Dir: d.path("volumes"), Kernel: kernel, Plugins: volume.DockerPluginDirs, Installed: d.installed.Installed,
		PluginPatience: volume.PluginPatience, Emit: events.EmitVolume, Logger: d.cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	d.clusterVolumes = csi.New(csi.Config{
		Dir: filepath.Join(d.cfg.ExecDir, "csi"), Kernel: kernel, Changed: d.requestReport,
		Logger: d.cfg.Logger,
	})
	d.bridges, err = d.openBridges()
	if err != nil {
		return nil, err
	}
	if _, err := d.selectGateway(); err != nil {
		return nil, err
	}
	d.serviceless, err = containers.Open(containers.Config{
		Dir: agent.ServicelessDir(d.path("agent")), Volumes: d.volumes, Runtime: d.containers,
		Cluster: d.session, Bridges: d.bridges, Node: d.containerNode, Refresh: d.refreshContainers,
		Logger: d.cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	d.renumberDefaultBridge()
	builds, err := d.newBuilder(events)
	if err != nil {
		return nil, err
	}
	engine := engineapi.New(engineapi.Config{
		Runtime: d.containers, Serviceless: d.serviceless, Tasks: d.tasks, Swarm: d.Info,
		Volumes: d.volumes, ClusterVolumes: cluster, Plugins: d.installed, Events: events,
		Hostname: d.cfg.Hostname, Version: d.cfg.Version, StateDir: d.cfg.StateDir, Settings: d.cfg.Settings,
		BuildCache: builds.Usage,
	})
	d.collectImages = d.imageCollector(engine)
	d.taskLogs = logs.Node{Containers: engine.Containers, Logger: d.cfg.Logger}
	routes := d.routes(engine, cluster)
	builds.Mount(routes)
	return d.whenCaughtUp(d.forwarder(routes, engine)), nil
}

// newMember creates the member and, on a manager, starts the manager. Both need no answer of another node.
func (d *Daemon) newMember(state *joinState, creds *ca.Credentials) (*member, error) {
	key, err := membership.Key(d.path("network"), d.cfg.Logger)
	if err != nil {
		return nil, err
	}
	m := &member{
		d: d, state: state, source: ca.NewSource(creds), endpointKey: key, ready: make(chan struct{}),
		obstacle:    make(chan error, 1),
		desiredRole: newLatest[swarm.NodeRole](), authority: newLatest[*api.Cluster](),
	}
	m.client = rpc.NewClient(m.source, m.dial)
	m.session = &dispatch.Client{RPC: m.client, NodeID: state.NodeID, Managers: m.Managers, Logger: d.cfg.Logger,
		WhyNoLeader: m.whyNoLeader, Usage: func() []api.Usage { return m.sampler.Load().Usage() }}
	if state.Role != swarm.NodeRoleManager {
		err = d.forgetState() // files that only managers may have
	} else {
		err = m.startManager(false)
	}
	if err != nil {
		m.client.Close()
		return nil, err
	}
	return m, nil
}

// startManager starts the manager with the state on disk, with alone as the only one of its cluster. runManager
// starts its loop.
func (m *member) startManager(alone bool) error {
	state := m.joinState()
	listener, err := m.d.host.Underlay.Listen("tcp", state.ListenAddr)
	if err != nil {
		return portError(fmt.Errorf("control port: %w", err), portOf(state.ListenAddr),
			"give this manager another one with --listen-addr and --advertise-addr")
	}
	mgr, err := manager.Start(manager.Config{
		NodeID: state.NodeID, Node: m, Dir: m.d.path("raft"), Autolock: m.d.autolock,
		Listener: listener, Advertise: state.AdvertiseAddr, Dial: m.dial,
		Source: m.source, Client: m.client, Election: m.d.cfg.Election, Logger: m.d.cfg.Logger,
		WasMember: state.restarted, Recover: alone,
	})
	if err != nil {
		return err
	}
	m.part.Store(&managerPart{Manager: mgr, stop: func() {}})
	return nil
}

// startNetwork starts the node's part of the cluster's network. The loops start later, with Run.
func (m *member) startNetwork(cluster *api.Cluster, self *api.Node, epoch uint64) (*clusterNetwork, error) {
	n := &clusterNetwork{m: m, meter: &netview.Meter{}}
	if err := n.openKernel(cluster, self); err != nil {
		return nil, err
	}
	if err := n.newMembership(epoch); err != nil {
		return nil, errors.Join(err, n.kernel.Close())
	}
	n.setEpochs(cluster.TunnelKeys)
	n.prober = selftest.New(selftest.Config{
		Targets: n.targets, UseSoftwareChecksums: n.Syncer().FillChecksums, Logger: m.d.cfg.Logger,
		UseDirect: n.Syncer().SetDirectNodes,
		Report:    func(messages []string) { m.d.capabilities.setNetworkMessages("data path", messages) },
	})
	n.peerServer = peer.NewServer(m.d.peerRouter(), n.Admit, m.d.cfg.Logger)
	if err := n.startGossip(cluster); err != nil {
		n.names.Close()
		return nil, errors.Join(err, n.peerServer.Close(), n.kernel.Close())
	}
	n.peerClient = peer.NewClient(n.Gossip().Dial)
	return n, nil
}

// self describes the node for the plan of its network, as far as that does not depend on a cluster.
func (d *Daemon) self() plan.Self {
	missing := d.host.Unsupported
	self := plan.Self{
		NamespaceDir:  filepath.Join(d.cfg.ExecDir, "netns"),
		FastPath:      d.host.FastPath != nil,
		Untracked:     d.host.FastPath != nil && missing.Untracked == nil,
		DirectReturn:  labels.MeshReturn(d.cfg.MeshReturn) == labels.ReturnDirect,
		GatewaySubnet: d.gateway().Masked(),
		// "netfilter: nf_nat: undo erroneous tcp edemux lookup after port clash"
		EarlyDemux:   isSince(kernelRelease(), 6, 7),
		RequiresSNAT: missing.ClientAddrs != nil, NoBridgeFilter: missing.FrameFilter != nil,
	}
	self.NoIPv6, self.NoIPv6Outside = d.noIPv6()
	return self
}

// openKernel opens the kernel, and adds the MTUs of the host's links to self.
func (d *Daemon) openKernel(self *plan.Self) (Kernel, error) {
	if err := os.MkdirAll(self.NamespaceDir, 0o755); err != nil {
		return nil, err
	}
	kernel, err := d.host.OpenKernel(self.NamespaceDir)
	if err != nil {
		return nil, err
	}
	links, err := kernel.HostLinks()
	if err == nil {
		self.MTU, self.GatewayMTU, err = links.MTUs(self.LocalVTEP())
	}
	if err != nil {
		return nil, errors.Join(err, kernel.Close())
	}
	return kernel, nil
}

// openKernel opens the kernel and describes the node as a member of its cluster.
func (n *clusterNetwork) openKernel(cluster *api.Cluster, self *api.Node) (err error) {
	m := n.m
	if self.Number == 0 {
		return errors.New("the managers gave this node no number")
	}
	n.self = m.d.self()
	n.self.ID, n.self.Number, n.self.Ports, n.self.Probes = m.state.NodeID, self.Number, cluster.Ports(), true
	if n.self.VTEP, err = netip.ParseAddr(m.state.DataPathAddr); err != nil {
		return fmt.Errorf("data path address: %w", err)
	}
	if local := m.state.local(n.self.VTEP); local != n.self.VTEP {
		n.self.PrivateVTEP = local
	}
	n.kernel, err = m.d.openKernel(&n.self)
	return err
}

// syncerConfig returns what a syncer needs with and without a cluster.
func (d *Daemon) syncerConfig(kernel Kernel, self plan.Self, names Names) netsync.Config {
	cfg := d.host.syncerDrivers(kernel, self)
	cfg.Names, cfg.DNSSettings, cfg.Bridges = names, d.files.dnsSettings, d.bridges.List
	d.capabilities.clearNetworkMessages()
	cfg.Report, cfg.Programmed = d.capabilities.setNetworkMessages, d.metrics.Programmed
	cfg.SelectGateway = d.selectGateway
	return cfg
}

// newMembership creates the endpoint table and the syncer with the node's drivers.
func (n *clusterNetwork) newMembership(epoch uint64) (err error) {
	m, host, dir := n.m, n.m.d.host, n.m.d.path("network")
	if n.tunnels, err = loadTunnels(filepath.Join(dir, "tunnel.json"), host.Unsupported.Encryption); err != nil {
		m.d.cfg.Logger.Warn("the node makes new keys for encrypted networks", "error", err)
	}
	if n.names, err = host.StartNames(); err != nil {
		return err
	}
	drivers := m.d.syncerConfig(n.kernel, n.self, n.names)
	drivers.Tunnels = n.tunnels.plan
	n.Membership, err = membership.New(membership.Config{
		Self: n.self, Hostname: m.d.cfg.Hostname, Epoch: epoch, Key: m.endpointKey, Dir: dir, Syncer: drivers,
		ManagerFailed: m.session.Abandon, Converged: m.d.metrics.Converged, Logger: m.d.cfg.Logger,
	})
	if err != nil {
		n.names.Close()
	}
	return err
}

func (n *clusterNetwork) startGossip(cluster *api.Cluster) error {
	m := n.m
	addr, err := netip.ParseAddrPort(m.state.AdvertiseAddr)
	if err != nil {
		return fmt.Errorf("advertised address: %w", err)
	}
	profile := gossip.DefaultProfile()
	profile.Scale = m.d.cfg.GossipScale
	at := netip.AddrPortFrom(m.state.local(addr.Addr()), cluster.Ports().Gossip)
	err = n.Start(gossip.Config{
		Bind: at, Advertise: addr.Addr(), Keys: cluster.GossipKeys, Profile: profile,
		ServerTLS: connlimit.TLS(ca.MutualServerConfig(m.source)), ClientTLS: ca.MutualClientConfig(m.source),
		Sockets:  gossipSockets{m.d.host.Underlay},
		Handlers: map[string]func(*tls.Conn){peer.Protocol: n.peerServer.ServeConn},
	})
	return portError(err, at.Port(), "let the whole swarm use another one, with --gossip-port where it is made")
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

// newAgent creates the agent, which runs the node's tasks on its network. endpoints is nil outside a cluster.
func (d *Daemon) newAgent(
	self plan.Self, syncer *netsync.Syncer, endpoints agent.Endpoints, suspended bool,
) (*agent.Agent, error) {
	return agent.New(agent.Config{
		Self: self, Hostname: d.cfg.Hostname, Dir: d.path("agent"), Volumes: d.volumes,
		ClusterVolumes: d.clusterVolumes, Suspended: suspended,
		Runtime: d.containers, Network: syncer, Endpoints: endpoints, Serviceless: d.serviceless,
		HostFiles: d.files, NameTTL: server.AnswerLifetime, Scale: d.cfg.GossipScale, Logger: d.cfg.Logger,
		Defaults: d.defaults, EmitNetwork: d.emitNetwork, Socket: d.cfg.Socket, Door: d.newDoor(syncer),
	})
}

// sources returns the sources of the views, nil while the node has no network.
func (d *Daemon) sources() *netview.Sources {
	r, missing := d.running.Load(), d.host.Unsupported
	if r == nil {
		return nil
	}
	assigned := r.agent.Assigned()
	s := &netview.Sources{
		Membership: r.membership, NodeID: r.syncer.Self().ID, Syncer: r.syncer, Meter: r.meter,
		Cluster: assigned.Cluster, Networks: assigned.Networks, Services: assigned.Services, Nodes: assigned.Nodes,
		Balancer: d.host.Balancer, Why: d.host.Why, WhyDataPath: d.host.WhyDataPath, SNAT: missing.ClientAddrs,
		FastPath: d.host.FastPath, NoEncryption: missing.Encryption,
	}
	n := d.network()
	if s.Alone = n == nil; n != nil {
		s.Prober, s.Peers = n.prober, n.peerClient
		if sampler := n.m.sampler.Load(); sampler != nil {
			s.Sampler = sampler
		}
	}
	if mgr := d.manager(); mgr != nil {
		s.Manager = mgr.View()
		s.Cluster = cmp.Or(s.Manager.Cluster(), s.Cluster)
	}
	s.Cluster = cmp.Or(s.Cluster, &api.Cluster{})
	return s
}

// metricSources returns the sources of the metrics, nil outside a cluster.
func (d *Daemon) metricSources() *metrics.Sources {
	n, s := d.network(), d.sources()
	if n == nil || s == nil {
		return nil
	}
	out := &metrics.Sources{Membership: n.Membership, Network: n.Syncer(), Names: n.names.Counts, Services: s.Top}
	if mgr := n.m.manager(); mgr != nil {
		out.Raft = mgr.RaftStats
	}
	return out
}
