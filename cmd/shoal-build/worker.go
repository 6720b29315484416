package main

import (
	"context"
	"fmt"
	"runtime/debug"

	"github.com/containerd/containerd/v2/contrib/apparmor"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/executor/resources"
	"github.com/moby/buildkit/executor/runcexecutor"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/buildkit/util/disk"
	"github.com/moby/buildkit/util/network"
	"github.com/moby/buildkit/util/network/cniprovider"
	"github.com/moby/buildkit/util/network/netproviders"
	"github.com/moby/buildkit/version"
	"github.com/moby/buildkit/worker/base"
	"github.com/moby/buildkit/worker/containerd"
	"github.com/moby/buildkit/worker/label"
	"golang.org/x/sync/semaphore"

	"shoal/node/builder/protocol"
)

const (
	// parallelSteps bounds the steps of all builds that run at a time. Further ones wait.
	parallelSteps = 32
	// appArmorProfile has the rules of Docker's docker-default.
	appArmorProfile = "shoal-build"
	// hostGatewayLabel is where buildx looks up the address for --add-host NAME:host-gateway.
	hostGatewayLabel = "org.mobyproject.buildkit.worker.moby.host-gateway-ip"
)

// nodeWorker is a worker whose images are those of docker images.
type nodeWorker struct {
	*base.Worker
	node *node
}

func newWorker(ctx context.Context, start protocol.Start) (*nodeWorker, error) {
	opt, err := containerd.NewWorkerOpt(containerd.WorkerOptions{
		Root: cacheDir(start), Address: start.Containerd, Namespace: start.Namespace,
		SnapshotterName: start.Snapshotter, ParallelismSem: semaphore.NewWeighted(parallelSteps),
		// Only the mode host makes no links. setExecutor replaces its networks.
		NetworkOpt: netproviders.Opt{Mode: "host", CNI: cniprovider.Opt{Root: stepsDir(start)}},
	})
	if err != nil {
		return nil, err
	}
	n := newNode(start)
	if err := setExecutor(&opt, start, n); err != nil {
		return nil, err
	}
	size, err := disk.GetDiskStat(start.StateDir)
	if err != nil {
		return nil, err
	}
	opt.GCPolicy, opt.BuildkitVersion, opt.RegistryHosts = cacheLimits(size.Total), linkedVersion(), n.registryHosts
	opt.ImageStore = nodeImages{opt.ImageStore}
	opt.Labels[hostGatewayLabel] = start.HostGateway
	w, err := base.NewWorker(ctx, opt)
	if err != nil {
		return nil, err
	}
	return &nodeWorker{w, n}, nil
}

// setExecutor lets runc run the RUN steps, on networks of the node. As containers of containerd they would be in the
// node's namespace, where shoald removes all that it has no record of.
func setExecutor(opt *base.WorkerOpt, start protocol.Start, n *node) (err error) {
	opt.NetworkProviders = map[pb.NetMode]network.Provider{
		pb.NetMode_UNSET: nodeNetworks{n, protocol.NetworkPath},
		pb.NetMode_HOST:  nodeNetworks{n, protocol.HostNetworkPath},
		pb.NetMode_NONE:  network.NewNoneProvider(),
	}
	if opt.ResourceMonitor, err = resources.NewMonitor(); err != nil {
		return err
	}
	steps := runcexecutor.Opt{
		Root: stepsDir(start), CommandCandidates: []string{"runc"}, DefaultCgroupParent: start.CgroupParent,
		ResourceMonitor: opt.ResourceMonitor,
	}
	if start.AppArmor {
		if err := apparmor.LoadDefaultProfile(appArmorProfile); err != nil {
			return fmt.Errorf("load the AppArmor profile of RUN steps: %w", err)
		}
		steps.ApparmorProfile = appArmorProfile
	}
	opt.Labels[label.Executor], opt.Labels[label.Network] = "oci", "bridge"
	opt.Executor, err = runcexecutor.New(steps, opt.NetworkProviders)
	return err
}

// linkedVersion tells BuildKit its own version, which it would otherwise learn from the linker.
func linkedVersion() client.BuildkitVersion {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			if m.Path == version.Package {
				version.Version = m.Version
			}
		}
	}
	return client.BuildkitVersion{Package: version.Package, Version: version.Version}
}
