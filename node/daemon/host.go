package daemon

import (
	"context"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/manager"
	"shoal/dataplane/lb"
	"shoal/node/agent"
	"shoal/node/apiserver"
	"shoal/node/cluster"
	"shoal/node/discovery"
	"shoal/node/freezer"
	"shoal/node/images"
	"shoal/node/metrics"
	"shoal/node/netsync"
	"shoal/node/plan"
	"shoal/node/resolver"
	"shoal/node/runtime"
	"shoal/overlay/gossip"
)

// Host has what a node needs from its machine. Run uses this machine's kernel and containerd. test/sim runs the same
// node on a kernel and a runtime in memory.
type Host struct {
	Runtime runtime.Runtime
	// Freezer pauses the containers of Runtime. It is nil if they have no cgroups.
	Freezer *freezer.Freezer
	// Balancer is the chosen balancer, and Why the reason for the choice.
	Balancer lb.Driver
	Why      string
	// FastPath carries frames past the bridges. It is nil if they take the way over these.
	FastPath netsync.FastPath
	// WhyDataPath is the reason for that.
	WhyDataPath string
	Firewall    netsync.Firewall
	// Policies enforces network policy. It may be nil.
	Policies netsync.Policies
	// HostRules has the rules of other firewalls on the machine. It may be nil.
	HostRules netsync.HostRules
	// HostRouting has the policy routing rules of the machine. It may be nil.
	HostRouting netsync.HostRouting
	// Namespaces defaults to the kernel's namespaces.
	Namespaces netsync.Namespaces
	// OpenKernel opens the kernel for the namespaces in a directory.
	OpenKernel func(namespaceDir string) (Kernel, error)
	// StartNames adopts or starts the tasks' name server.
	StartNames func() (Names, error)
	// Underlay is the network between the nodes.
	Underlay    gossip.Sockets
	Unsupported Unsupported
	// Devices returns the names of the machine's devices (Container Device Interface). It may be nil.
	Devices func() []string
	// DevicePaths returns the devices below /dev. It may be nil.
	DevicePaths func() []string
}

// Unsupported has the reasons why the kernel does not support optional features, nil for those that it supports.
type Unsupported struct {
	ClientAddrs error // keep the addresses of clients of published ports
	FrameFilter error // stop tasks from sending frames with other tasks' addresses
	Untracked   error // let tasks do without connection tracking
	Encryption  error // encrypt networks
}

// Kernel reads and changes the links of the host and of the tasks' namespaces.
type Kernel interface {
	netsync.Overlay
	netsync.HostLinks
	Close() error
}

// Names controls the tasks' name server. Close disconnects from it, Quit ends it.
type Names interface {
	netsync.Names
	Counts(ctx context.Context) (resolver.Counts, error)
	Close()
	Quit() error
}

// syncerDrivers returns the part of a syncer's configuration that changes the machine's kernel.
func (h Host) syncerDrivers(kernel Kernel, self plan.Self) netsync.Config {
	return netsync.Config{
		Self: self, Overlay: kernel, HostLinks: kernel, Namespaces: h.Namespaces, Balancer: h.Balancer,
		Firewall: h.Firewall, HostRules: h.HostRules, HostRouting: h.HostRouting, FastPath: h.FastPath,
		Policies: h.Policies,
	}
}

// New returns a node. Nothing runs before Run.
func New(cfg Config, host Host) *Daemon {
	cfg.complete()
	d := &Daemon{
		cfg: cfg, host: host, capabilities: newCapabilities(host.Balancer),
		files: newHostFiles(cfg.ResolvConf, cfg.DNS),
	}
	d.cluster = cluster.New(cluster.Config{
		StateDir: cfg.StateDir, Hostname: cfg.Hostname, AdvertiseAddr: cfg.AdvertiseAddr, Election: cfg.Election,
		GossipPort: cfg.GossipPort, Underlay: host.Underlay, Logger: cfg.Logger, Registry: host.Runtime,
	}, d)
	d.apiServer = apiserver.New(apiserver.Config{
		Socket: cfg.Socket, SocketGroup: cfg.SocketGroup, Remote: cfg.Remote, ExecDir: cfg.ExecDir, Logger: cfg.Logger,
		NodeID: d.nodeID, LastState: d.shownStore, LiveState: d.knownStore, ReportRemoteAccess: d.reportRemoteAccess,
	})
	d.images = images.New(images.Config{
		Runtime: host.Runtime, Cluster: d.imageCluster, Logger: cfg.Logger, Changed: d.requestReport,
		Member: func() bool { return d.Info().LocalNodeState != swarm.LocalNodeStateInactive },
	})
	d.host.Runtime = d.images
	d.capabilities.note(host.Unsupported)
	d.metrics = metrics.New(cfg.Version, host.Balancer.Name(), d.metricSources)
	return d
}

// Parts are the components of a running node, for test/sim to inspect. Manager is nil on a worker. Discovery and
// Agent are nil until the managers have sent the first assignment. All are nil outside a cluster.
type Parts struct {
	NodeID    string
	Manager   *manager.Manager
	Discovery *discovery.Discovery
	Agent     *agent.Agent
}

// Parts returns the current components.
func (d *Daemon) Parts() Parts {
	p := d.cluster.Parts()
	out := Parts{NodeID: p.NodeID, Manager: p.Manager}
	if p.MemberAgent != nil {
		out.Discovery, out.Agent = p.MemberAgent.Network(), p.MemberAgent.Agent()
	}
	return out
}

// Info returns the node's swarm status, as `docker info` shows it.
func (d *Daemon) Info() swarm.Info { return d.cluster.Info() }
