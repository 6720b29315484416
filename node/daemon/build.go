package daemon

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/node/builder"
	"shoal/node/builder/protocol"
	"shoal/node/engineapi"
	"shoal/node/runtime"
)

// newBuilder returns what answers docker build, with the shoal-build that is beside this program.
func (d *Daemon) newBuilder(nodeEvents *engineapi.Events) (*builder.Builder, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find %s: %w", builder.ProgramName, err)
	}
	start := protocol.Start{
		StateDir: d.path("build"), ExecDir: filepath.Join(d.cfg.ExecDir, "build"),
		Containerd: d.cfg.Containerd, Namespace: d.cfg.ContainerdNamespace,
		CgroupParent: filepath.Join(cmp.Or(d.cfg.CgroupParent, "/shoal"), d.cfg.ContainerdNamespace),
		AppArmor:     d.host.Runtime.AppArmorProfile() != "", HostGateway: d.gateway().Addr().String(),
	}
	if rt, ok := d.images.Runtime.(interface{ Snapshotter() string }); ok {
		start.Snapshotter = rt.Snapshotter()
	}
	return builder.New(builder.Config{
		Program: filepath.Join(filepath.Dir(self), builder.ProgramName), Start: start, Network: stepNetwork{d},
		Registries: func() protocol.Registries {
			s := d.cfg.Settings()
			return protocol.Registries{Mirrors: s.RegistryMirrors, Insecure: s.InsecureRegistries}
		},
		Built:  func(ctx context.Context, i protocol.Image) error { return d.emitBuilt(ctx, nodeEvents, i) },
		Logger: d.cfg.Logger,
	}), nil
}

// emitBuilt publishes the events that Docker has for a new image: create, and tag for each name.
func (d *Daemon) emitBuilt(ctx context.Context, to *engineapi.Events, built protocol.Image) error {
	image, err := d.host.Runtime.Image(ctx, built.Digest)
	if err != nil {
		return err
	}
	to.Emit(events.ImageEventType, events.ActionCreate, image.ID, map[string]string{"name": image.ID})
	for _, name := range built.Names {
		to.Emit(events.ImageEventType, events.ActionTag, image.ID, map[string]string{"name": runtime.FamiliarRef(name)})
	}
	return nil
}

// stepNetwork implements builder.Network. A RUN step is a task without networks, which reaches the outside through the
// gateway bridge.
type stepNetwork struct{ d *Daemon }

// Connect implements builder.Network.
func (n stepNetwork) Connect(ctx context.Context, id string) (string, error) {
	r, err := n.d.node()
	if err != nil {
		return "", err
	}
	t := &api.Task{}
	t.ID, t.Name, t.Spec.Runtime = id, id, swarm.RuntimeNetworkAttachment // netctl shows such a task by its name
	return r.syncer.Connect(ctx, t)
}

// Disconnect implements builder.Network.
func (n stepNetwork) Disconnect(ctx context.Context, id string) error {
	if r := n.d.running.Load(); r != nil {
		return r.syncer.Disconnect(ctx, id)
	}
	return nil // the namespace has gone with the node's network
}

// ResolvConf implements builder.Network.
func (n stepNetwork) ResolvConf(onHost bool) string {
	if onHost {
		return n.d.files.hostResolvConf(&api.Task{})
	}
	return n.d.files.ResolvConf(&api.Task{})
}
