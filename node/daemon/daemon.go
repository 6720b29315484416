// Package daemon assembles a node. It creates the container runtime, the stores for containers, volumes and networks,
// the agent, the network and the API server, and connects them. It owns the lock on the state directory, the
// choice of load balancer, data path and gateway subnet, and the keys for encrypted networks.
//
// One agent runs at a time: a standalone agent outside a swarm, or the agent of a swarm member. Package cluster manages
// the membership and tells the daemon when to switch. The daemon never schedules tasks or plans networks.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/overview"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/hostrules"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/netpolicy"
	"shoal/dns/resolvconf"
	"shoal/internal/durable"
	"shoal/node/agent"
	"shoal/node/apiserver"
	"shoal/node/bridges"
	"shoal/node/cluster"
	"shoal/node/containers"
	"shoal/node/csi"
	"shoal/node/diskspace"
	"shoal/node/freezer"
	"shoal/node/images"
	"shoal/node/logs"
	"shoal/node/metrics"
	"shoal/node/offsite"
	"shoal/node/plan"
	"shoal/node/plugins"
	"shoal/node/remote"
	"shoal/node/runtime"
	"shoal/node/runtime/containerd"
	"shoal/node/settings"
	"shoal/node/standby"
	"shoal/node/statedir"
	"shoal/node/usage"
	"shoal/node/volume"
	"shoal/node/volumemove"
	"shoal/overlay/gossip"
	"shoal/overlay/netns"
	"shoal/overlay/rtnl"
)

// Config of a Daemon.
type Config struct {
	// StateDir has the node's persistent state, mode 0700. ExecDir has network namespaces and other files that may
	// disappear at a reboot.
	StateDir, ExecDir string
	// Socket is the path of the API socket, created with mode 0660.
	Socket string
	// SocketGroup is the ID of an additional group that may use the socket, or 0.
	SocketGroup uint32
	// DockerVersion is the server version that the Docker API reports instead of Version, if it is set.
	DockerVersion string
	// Remote are further ports of the API, for other machines.
	Remote   settings.Remote
	Hostname string
	// Metrics is the optional port for Prometheus.
	Metrics metrics.Endpoint
	// Containerd is the path of containerd's socket, and ContainerdNamespace this node's namespace in containerd.
	Containerd, ContainerdNamespace string
	// CgroupParent is the path below the cgroup hierarchies where containers have theirs, /shoal when empty.
	CgroupParent string
	// ResolvConf is the path of the host's resolv.conf. DNS has the settings that replace it for tasks without DNS
	// settings of their own.
	ResolvConf string
	DNS        resolvconf.Config
	// DeviceDirs are the directories that describe the node's devices, nil for the usual ones.
	DeviceDirs []string
	// Balancer is auto, ebpf, ipvs or nft.
	Balancer string
	// DataPath is auto, ebpf or kernel.
	DataPath string
	// MeshReturn is entry or direct: the value of labels.Return for services without that label. "" is entry.
	MeshReturn string
	// BusyAt tells from which use of the machine new tasks go to other nodes.
	BusyAt usage.Limits
	// Election is the managers' election timeout, 0 for the default.
	Election time.Duration
	// GossipScale multiplies the intervals of gossip on slow machines. 0 means 1.
	GossipScale float64
	// GossipPort is the gossip port of a cluster that is made here, 0 for the default.
	GossipPort uint16
	// GatewaySubnet is the subnet of the gateway bridge. If it is invalid, the node selects a free one.
	GatewaySubnet netip.Prefix
	// BridgeAddr is the host's address on the default bridge, invalid for any.
	BridgeAddr netip.Prefix
	// AddressPools, cut into subnets of SubnetSize bits, are for the node's own networks, and for a cluster that is
	// made here without any.
	AddressPools []netip.Prefix
	SubnetSize   uint32
	// AdvertiseAddr is for a node that makes or joins a cluster without naming one.
	AdvertiseAddr string
	// Settings returns the settings that may change while the node runs. nil means none.
	Settings func() settings.Reloadable
	Version  string
	Logger   *slog.Logger
}

// Daemon is one running node.
type Daemon struct {
	hasWireGuardGo atomic.Bool

	cfg          Config
	host         Host
	capabilities *capabilities
	extensions   extensions
	// containers are all but those of plugins. standalone manages those outside services.
	containers *agent.Containers
	standalone *containers.Store
	bridges    *bridges.Store
	volumes    *volume.Store
	// gatewaySubnet is the subnet of the gateway bridge. It changes only while the bridge has no task.
	gatewaySubnet atomic.Pointer[netip.Prefix]
	// installed has the volume plugins that came as images.
	installed *plugins.Store
	// clusterVolumes has the volumes of storage drivers.
	clusterVolumes *csi.Store
	// mover transfers local volumes. It is nil while the node does not run the tasks of a swarm.
	mover atomic.Pointer[volumemove.Mover]
	// standbys stores the standby copies, also while the node is not in a swarm.
	standbys *standby.Keeper
	uploads  *offsite.Uploads
	// images is the runtime, which also exchanges images with other nodes.
	images  *images.Exchange
	metrics *metrics.Metrics
	files   *hostFiles
	disks   *diskspace.Monitor
	// overview returns the state of the cluster, as this manager knows it.
	overview func() overview.Overview
	// emitNetwork publishes an event of a network. followCluster adds the cluster's events to the node's until ctx
	// ends, and saveEvents keeps them all for the next start.
	emitNetwork   func(action events.Action, id string, attributes map[string]string)
	followCluster func(ctx context.Context)
	saveEvents    func(ctx context.Context)
	// collectImages removes unused images until ctx ends.
	collectImages func(ctx context.Context)
	// taskLogs and remote answer managers that ask for this node's containers.
	taskLogs logs.Node
	remote   remote.Server
	toNodes  remote.Forwarder
	// apiServer owns the listeners of the API.
	apiServer *apiserver.Server

	// running is nil while no agent runs. switching is held while one starts.
	running   atomic.Pointer[running]
	switching sync.Mutex

	cluster *cluster.Node
	base    context.Context
}

func (d *Daemon) path(name string) string { return filepath.Join(d.cfg.StateDir, name) }

// Run runs a node until ctx ends. Its tasks keep running after that.
func Run(ctx context.Context, cfg Config) error {
	cfg.complete()
	lock, err := lockNode(cfg.StateDir, cfg.Logger)
	if err != nil {
		return err
	}
	defer lock.Close()
	host, done, err := openHost(ctx, cfg)
	if err != nil {
		return err
	}
	defer done()
	cfg.Logger.Info("selected the load balancer", "balancer", host.Balancer.Name(), "why", host.Why)
	if why := host.Unsupported.ClientAddrs; why != nil {
		cfg.Logger.Warn("failed to enable client IP preservation, so published ports use SNAT", "why", why)
	}
	if why := host.Unsupported.FrameFilter; why != nil {
		cfg.Logger.Warn("failed to enable bridge filtering, so tasks can spoof each other's addresses", "why", why)
	}
	if why := host.Unsupported.Untracked; why != nil {
		cfg.Logger.Warn("failed to enable the conntrack bypass, so task connections are slower", "why", why)
	}
	return New(cfg, host).Run(ctx)
}

// openHost returns this machine: its containerd, and what its kernel can do. The caller calls done in the end.
func openHost(ctx context.Context, cfg Config) (host Host, done func(), err error) {
	pauses := filepath.Join(cfg.ExecDir, "pauses")
	if err := freezer.Recover(pauses); err != nil {
		cfg.Logger.Error("failed to thaw the containers that were paused for a standby copy", "error", err)
	}
	if err := containerd.UseTempMountDir(filepath.Join(cfg.ExecDir, "mounts")); err != nil {
		return host, nil, err
	}
	own, err := netns.Open("")
	if err != nil {
		return host, nil, err
	}
	rt, err := containerd.New(ctx, containerd.Config{
		Address: cfg.Containerd, Namespace: cfg.ContainerdNamespace, StateDir: cfg.StateDir, NetNS: own.Path(),
		DeviceDirs: cfg.DeviceDirs, CgroupParent: cfg.CgroupParent,
		Registries: func() containerd.Registries { return registriesOf(cfg.Settings()) }, Logger: cfg.Logger,
		MemoryDir: filepath.Join(cfg.ExecDir, "files"),
	})
	if err != nil {
		own.Close()
		return host, nil, err
	}
	var fast *dataPath
	done = func() { fast.close(); rt.Close(); own.Close() }
	balancer, why, err := openBalancer(ctx, cfg)
	var whyPath string
	if err == nil {
		fast, whyPath, err = openDataPath(ctx, cfg)
	}
	if err != nil {
		done()
		return host, nil, err
	}
	host = Host{
		WhyDataPath: whyPath, Freezer: freezer.New(pauses, rt),
		Runtime: rt, Balancer: balancer, Why: why, Firewall: hostfirewall.New(), OpenKernel: openKernel,
		HostRules: hostrules.New(""), HostRouting: rtnl.HostRouting{Mark: netfilter.MarkSource},
		Policies:   netpolicy.Driver{Bridge: plan.GatewayBridge},
		StartNames: func() (Names, error) { return startNames(cfg) }, Underlay: gossip.SystemSockets{},
		Unsupported: Unsupported{
			ClientAddrs: hostfirewall.ProbeReturn(ctx),
			FrameFilter: hostfirewall.ProbePorts(ctx),
			Encryption:  rtnl.ProbeWireGuard(ctx),
		},
		Devices: rt.Devices, DevicePaths: (&runtime.DeviceInventory{Dir: "/dev"}).Paths,
	}
	if fast != nil {
		host.FastPath, host.Unsupported.Untracked = fast, hostfirewall.ProbeUntracked(ctx)
	} else {
		host.Unsupported.Untracked = hostfirewall.ProbeRedirects(ctx)
	}
	return host, done, nil
}

// openKernel opens this machine's links.
func openKernel(namespaceDir string) (Kernel, error) {
	return rtnl.New(rtnl.Config{Directory: namespaceDir})
}

// Run runs the node until ctx ends, or until an error that it cannot recover from. Its tasks keep running after that.
func (d *Daemon) Run(ctx context.Context) error {
	d.base = ctx
	for _, dir := range []string{d.cfg.StateDir, d.cfg.ExecDir, filepath.Dir(d.cfg.Socket)} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("create the node's directory: %w", err)
		}
	}
	handler, err := d.newAPI()
	if err != nil {
		return err
	}
	defer d.standalone.Close()
	defer d.installed.Close()
	if err := d.installed.Start(ctx); err != nil {
		d.cfg.Logger.Warn("failed to stop the containers of removed plugins", "error", err)
	}
	if err := d.sweepVolumes(ctx); err != nil {
		d.cfg.Logger.Warn("failed to release the volumes of removed containers", "error", err)
	}
	d.cluster.Start(ctx)
	defer d.cluster.Stop()
	defer d.StopStandalone()
	d.standalone.Begin()
	if err := d.apiServer.Start(ctx, handler); err != nil {
		return err
	}
	var following sync.WaitGroup
	defer following.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	following.Go(func() { d.followCluster(ctx) })
	following.Go(func() { d.notify(ctx) })
	following.Go(func() { d.cluster.Supervise(ctx) })
	following.Go(func() { d.saveEvents(ctx) })
	following.Go(func() { d.collectImages(ctx) })
	following.Go(func() { d.reportFailedThaws(ctx) })
	following.Go(func() { d.serveMetrics(ctx) })
	if d.host.ownKernel() {
		following.Go(func() { d.disks.Run(ctx) })
	}
	select {
	case err = <-d.apiServer.Ended():
	case err = <-d.cluster.Failed():
		if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
			err = nil
		}
	case <-ctx.Done():
	}
	return errors.Join(err, d.apiServer.Stop())
}

// whenCaughtUp delays requests about the cluster until this manager has applied what was committed before its start,
// so that it never answers from an older state.
func (d *Daemon) whenCaughtUp(rt *wire.Router, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m, err := rt.Match(r); err == nil && m.Route.Has(routes.ClusterState) {
			reads := r.Method == http.MethodGet || r.Method == http.MethodHead
			if err := d.cluster.AwaitManager(r.Context(), reads); err != nil {
				wire.WriteError(w, r, err)
				return
			}
		}
		h.ServeHTTP(w, r)
	})
}

// lockNode keeps other processes from working with the node's state until the file is closed or this process ends. It
// fails at once if another one does.
func lockNode(stateDir string, logger *slog.Logger) (*os.File, error) {
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return nil, fmt.Errorf("create the node's directory: %w", err)
	}
	if err := statedir.Restrict(stateDir); err != nil {
		logger.Warn("failed to restrict the state directory, so local users may read volumes: set its mode to 0700, "+
			"or use a separate directory", "path", stateDir, "error", err)
	}
	f, err := durable.Lock(stateDir)
	if errors.Is(err, durable.ErrLocked) {
		err = fmt.Errorf("shoald is already running with the state directory %s: stop it first (systemctl stop shoald)",
			stateDir)
	}
	return f, err
}
