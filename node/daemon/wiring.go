package daemon

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/dockerapi"
	"shoal/dns/server"
	"shoal/node/agent"
	"shoal/node/containers"
	"shoal/node/csi"
	"shoal/node/engineapi"
	"shoal/node/logs"
	"shoal/node/metrics"
	"shoal/node/netsync"
	"shoal/node/netview"
	"shoal/node/plan"
	"shoal/node/plugins"
	"shoal/node/volume"
)

// This file puts the node together: it shows which part gets what from which other. Host has what comes from the
// machine. The rest of the package starts and stops the parts.

// newAPI returns what answers on the API socket: both halves of the Docker API, and Shoal's own views. It also loads
// the standalone containers, for which the agent asks.
func (d *Daemon) newAPI() (_ http.Handler, err error) {
	cluster := dockerapi.New(dockerapi.Config{
		Store: d.shownStore, Proposer: d.cluster, Lifecycle: d.cluster, LocalNetworks: localNetworks{d},
		ResolveError: d.images.ResolveError, AddressPools: d.cfg.AddressPools, SubnetSize: d.cfg.SubnetSize,
		Logs: d.clusterLogs().Serve, NodeVolumes: d.nodeVolumes, Self: d.selfAsNode, PinImage: d.images.Pin,
		ImageVolumes: d.images.Volumes,
		Committed:    d.countRestarts,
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
		PluginTimeout: volume.PluginTimeout, Emit: events.EmitVolume, Logger: d.cfg.Logger,
		Restriction: d.volumeRestriction, InventoryChanged: d.requestReport,
	})
	if err == nil {
		d.standbys, err = d.openStandbys()
	}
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
	d.standalone, err = containers.Open(containers.Config{
		Dir: agent.StandaloneDir(d.path("agent")), Volumes: d.volumes, Runtime: d.containers,
		Cluster: d.session, Bridges: d.bridges, Node: d.containerNode, Refresh: d.refreshContainers,
		FailuresChanged: d.requestReport, Logger: d.cfg.Logger,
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
		Runtime: d.containers, Standalone: d.standalone, Tasks: d.tasks, Swarm: d.Info,
		Volumes: d.volumes, ClusterVolumes: cluster, Plugins: d.installed, Events: events,
		Hostname: d.cfg.Hostname, Version: d.cfg.Version, StateDir: d.cfg.StateDir, Settings: d.cfg.Settings,
		BuildCache: builds.Usage, DockerVersion: d.cfg.DockerVersion, SwarmWarnings: d.subnetWarnings,
		KeepAwake: d.keepAwake,
	})
	d.collectImages = d.imageCollector(engine)
	d.disks, d.overview = d.newDiskMonitor(engine, builds), cluster.Overview
	d.taskLogs = logs.Node{Containers: engine.Containers, Logger: d.cfg.Logger}
	router := d.routes(engine, cluster)
	builds.Mount(router)
	return d.whenCaughtUp(router, d.forwarder(router, engine)), nil
}

// self describes the node for the plan of its network, as far as that does not depend on a cluster.
func (d *Daemon) self() plan.Self {
	missing := d.host.Unsupported
	self := plan.Self{
		NamespaceDir:  filepath.Join(d.cfg.ExecDir, "netns"),
		FastPath:      d.host.FastPath != nil,
		Untracked:     missing.Untracked == nil,
		DirectReturn:  labels.MeshReturn(d.cfg.MeshReturn) == labels.ReturnDirect,
		GatewaySubnet: d.gateway().Masked(),
		// "netfilter: nf_nat: undo erroneous tcp edemux lookup after port clash"
		EarlyDemux:   isSince(kernelRelease(), 6, 7),
		RequiresSNAT: missing.ClientAddrs != nil, NoBridgeFilter: missing.FrameFilter != nil,
	}
	self.TrackedReturnPath = !self.FastPath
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
		self.DetectTunnel(links)
		self.MTU, self.GatewayMTU, err = links.MTUs(self.LocalVTEP())
	}
	if err != nil {
		return nil, errors.Join(err, kernel.Close())
	}
	return kernel, nil
}

// syncerConfig returns what a syncer needs with and without a cluster.
func (d *Daemon) syncerConfig(kernel Kernel, self plan.Self, names Names) netsync.Config {
	cfg := d.host.syncerDrivers(kernel, self)
	cfg.Names, cfg.DNSSettings, cfg.Bridges = names, d.files.dnsSettings, d.bridges.List
	d.capabilities.clearNetworkConditions()
	cfg.Report, cfg.Programmed = d.capabilities.setNetworkConditions, d.metrics.Programmed
	cfg.SelectGateway = d.selectGateway
	return cfg
}

// newAgent creates the agent, which runs the node's tasks on its network. endpoints is nil outside a cluster.
func (d *Daemon) newAgent(
	self plan.Self, syncer *netsync.Syncer, endpoints agent.Endpoints, suspended bool,
) (*agent.Agent, error) {
	return agent.New(agent.Config{
		Self: self, Hostname: d.cfg.Hostname, Dir: d.path("agent"), Volumes: d.volumes,
		ClusterVolumes: d.clusterVolumes, Suspended: suspended,
		Runtime: d.containers, Network: syncer, Endpoints: endpoints, Standalone: d.standalone,
		HostFiles: d.files, NameTTL: server.AnswerLifetime, Scale: d.cfg.GossipScale, Logger: d.cfg.Logger,
		Defaults: d.defaults, EmitNetwork: d.emitNetwork, Socket: d.cfg.Socket, Activator: d.newActivator(syncer),
		UIMounts: d.apiServer.UIMounts, Backups: d.uploads,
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
		Discovery: r.discovery, NodeID: r.syncer.Self().ID, Syncer: r.syncer, Meter: r.meter,
		Cluster: assigned.Cluster, Networks: assigned.Networks, Services: assigned.Services, Nodes: assigned.Nodes,
		Balancer: d.host.Balancer, Why: d.host.Why, WhyDataPath: d.host.WhyDataPath, SNAT: missing.ClientAddrs,
		FastPath: d.host.FastPath, NoEncryption: missing.Encryption, Tasks: assigned.Tasks,
		Addresses: assigned.Addresses, TunnelPaths: d.cluster.TunnelPaths,
	}
	n := d.member()
	if s.Standalone = n == nil; n != nil {
		s.Prober, s.Peers = n.prober, n.peerClient
		if n.proxy != nil {
			s.Proxy = n.proxy
		}
		if n.candidate != nil {
			s.Elections = n.candidate
		}
		if sampler := n.sampler.Load(); sampler != nil {
			s.Sampler = sampler
		}
	}
	if mgr := d.cluster.Manager(); mgr != nil {
		s.CatchingUp = !mgr.CaughtUp()
		s.Manager = mgr.View()
		s.Cluster = cmp.Or(s.Manager.Cluster(), s.Cluster)
	}
	s.Cluster = cmp.Or(s.Cluster, &api.Cluster{})
	return s
}

// metricSources returns the sources of the metrics.
func (d *Daemon) metricSources() *metrics.Sources {
	n, s := d.member(), d.sources()
	out := &metrics.Sources{Disks: d.disks.Filesystems(), Standbys: d.standbys.Reports()}
	out.TunnelPaths = cmp.Or(s, &netview.Sources{TunnelPaths: d.cluster.TunnelPaths}).OwnTunnelPaths()
	if n == nil || s == nil {
		return out
	}
	out.Discovery, out.Network, out.Names, out.Services = n.Discovery, n.Syncer(), n.names.Counts, s.Top
	out.Proxy, out.Manager = n.proxyStats, s.Manager
	out.Addresses, out.Roles = s.Addresses, s.Roles
	if s.Manager != nil && !s.CatchingUp && d.knownStore() != nil {
		out.Overview = d.overview
	}
	if mgr := d.cluster.Manager(); mgr != nil {
		out.Raft = mgr.RaftStats
	}
	return out
}
