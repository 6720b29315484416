package migrate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/transfer"
	"shoal/control/api/labels"
)

// Volumes and images belong to nodes, and a manager's API does not show them. The courier is a global service of Shoal
// that has both sockets of its node. A connection to one is a docker exec in its task, so it travels over the mutual
// TLS between Shoal's nodes and needs no port. The service's name also keeps a second migration out.
const courierName = "netctl-migrate"

// machine has the two daemons of one node.
type machine struct {
	name           string
	dockerd, shoal client.APIClient
}

// pinned returns an image's name with the digest that it has on a node of Shoal, so that no registry is asked for it.
func pinned(ctx context.Context, c client.APIClient, name string) (string, error) {
	i, err := c.ImageInspect(ctx, name)
	if err != nil {
		return "", err
	}
	if i.Descriptor == nil {
		return "", fmt.Errorf("image %s has no digest on Shoal: upgrade Shoal on all nodes to the same version as "+
			"netctl", name)
	}
	return name + "@" + i.Descriptor.Digest.String(), nil
}

func courierSpec(image, socket string) swarm.ServiceSpec {
	spec := swarm.ServiceSpec{Mode: swarm.ServiceMode{Global: &swarm.GlobalService{}}}
	spec.Name, spec.Labels = courierName, map[string]string{labels.Socket: labels.OwnSocket}
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: network.NetworkNone}}
	spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
		Image: image, Command: []string{transfer.ProgramPath, transfer.HelperCommand, "wait"}, ReadOnly: true,
		Mounts: []mount.Mount{
			{Type: mount.TypeBind, Source: "/run/docker.sock", Target: "/shoal.sock"},
			// With the label, a mount of dockerd's socket itself would be Shoal's too.
			{Type: mount.TypeBind, Source: path.Dir(socket), Target: "/dockerd", ReadOnly: true,
				BindOptions: &mount.BindOptions{NonRecursive: true}},
		},
	}
	return spec
}

// startCourier creates the courier, and returns what removes it.
func (a *migrator) startCourier(ctx context.Context) (remove func(context.Context) error, err error) {
	name, err := transfer.ProgramImage(ctx, a.Shoal, a.Program)
	if err == nil {
		name, err = pinned(ctx, a.Shoal, name)
	}
	if err != nil {
		return nil, err
	}
	err = transfer.Whole(ctx, func(ctx context.Context) error {
		made, err := a.Shoal.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: courierSpec(name, a.NodeSocket)})
		a.courier = made.ID
		return err
	})
	if errdefs.IsConflict(err) {
		return nil, errors.New("another netctl migrate is running or was killed: wait for it to finish, or run " +
			"netctl service rm " +
			courierName)
	}
	if err != nil {
		return nil, fmt.Errorf("create service %s: %w", courierName, err)
	}
	return func(ctx context.Context) error {
		_, err := a.Shoal.ServiceRemove(ctx, a.courier, client.ServiceRemoveOptions{})
		return err
	}, nil
}

// connect reaches the daemons of every machine that is in both swarms and may have tasks.
func (a *migrator) connect(ctx context.Context) error {
	old, own := a.plan.dockerd(), a.plan.shoal()
	for _, n := range own.readyNodes() {
		name, twin := hostname(n), old.node(hostname(n))
		if twin == nil || n.Spec.Availability != swarm.NodeAvailabilityActive ||
			twin.Spec.Availability == swarm.NodeAvailabilityDrain && a.plan.to.IsShoal() {
			continue
		}
		node, err := a.reach(ctx, n)
		if err == nil {
			err = node.check(ctx, twin.ID)
		}
		if err != nil {
			return fmt.Errorf("node %s: %w", name, err)
		}
		a.machines[name] = node
	}
	return nil
}

func (a *migrator) reach(ctx context.Context, n swarm.Node) (*machine, error) {
	node := &machine{name: hostname(n), dockerd: a.Dockerd, shoal: a.Shoal}
	if n.ID == a.plan.shoal().Swarm.NodeID {
		return node, nil
	}
	var id string
	err := a.until(ctx, a.Timeout, func() (string, error) {
		tasks, err := tasksOf(ctx, a.Shoal, a.courier)
		tasks = onlyOn(tasks, n.ID)
		for _, t := range tasks {
			if t.Status.State == swarm.TaskStateRunning && t.Status.ContainerStatus != nil {
				id = t.Status.ContainerStatus.ContainerID
				return "", nil
			}
		}
		return "the node has no running task of the helper service " + courierName + lastWords(tasks), err
	})
	if err != nil {
		return nil, err
	}
	if node.dockerd, err = tunnel(ctx, a.Shoal, id, "/dockerd/"+path.Base(a.NodeSocket)); err != nil {
		return nil, err
	}
	node.shoal, err = tunnel(ctx, a.Shoal, id, "/shoal.sock")
	return node, err
}

// check makes sure that the two nodes of one name are one machine, on which both can run tasks.
func (node *machine) check(ctx context.Context, oldID string) error {
	theirs, own, err := node.read(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("%w: set the path of dockerd's socket on the nodes with --node-dockerd", err)
	case theirs.Swarm.NodeID != oldID:
		return errors.New("the Docker swarm node with this hostname is on a different machine: use the same hostname " +
			"for dockerd and shoald on each machine")
	case theirs.Remapped:
		return errors.New("dockerd runs with userns-remap: redeploy the stacks on Shoal, and copy their data")
	case gatewayClash(theirs, own) != "":
		return errors.New(gatewayClash(theirs, own))
	}
	return nil
}

func (node *machine) read(ctx context.Context) (theirs, own *transfer.Host, err error) {
	if theirs, err = transfer.Read(ctx, node.dockerd); err != nil {
		return nil, nil, err
	}
	own, err = transfer.Read(ctx, node.shoal)
	return theirs, own, err
}

// tunnel returns a client for a socket in a task of the courier.
func tunnel(ctx context.Context, shoal client.APIClient, containerID, socket string) (client.APIClient, error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		exec, err := shoal.ExecCreate(ctx, containerID, client.ExecCreateOptions{AttachStdin: true,
			AttachStdout: true, Cmd: []string{transfer.ProgramPath, "--host", "unix://" + socket, "system",
				"dial-stdio"}})
		if err != nil {
			return nil, err
		}
		stream, err := shoal.ExecAttach(context.WithoutCancel(ctx), exec.ID, client.ExecAttachOptions{})
		if err != nil {
			return nil, err
		}
		// When a copy fails, the client finds its connection closed, and reports that.
		near, far := net.Pipe()
		go func() {
			_, _ = io.Copy(stream.Conn, far)
			stream.Close()
		}()
		go func() {
			_, _ = stdcopy.StdCopy(far, io.Discard, stream.Reader)
			far.Close()
		}()
		return near, nil
	}
	return transfer.Connect(ctx, client.WithHost("unix://"+socket), client.WithDialContext(dial))
}
