package main

import (
	"context"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

// overlay is the network of all services, like the pod network.
const overlay = "apps"

// shoal is a cluster of one manager and one worker.
type shoal struct{ lab *lab.Lab }

func (b *bench) addShoal(ctx context.Context, config lab.Config) error {
	bin := config.Dir + "-bin"
	b.onExit(func(context.Context) error { return os.RemoveAll(bin) })
	if err := copyPrograms(ctx, bin, config.Shoald, filepath.Dir(config.Shoald)+"/shoal-log"); err != nil {
		return err
	}
	config.Containerd, config.Shoald = bin, filepath.Join(bin, filepath.Base(config.Shoald))
	config.Cgroup = filepath.Join(unifiedCgroups, config.Prefix+"-daemons")
	if err := b.addCgroup(filepath.Base(config.Cgroup)); err != nil {
		return err
	}
	c, err := b.addCluster(ctx, "Shoal", config)
	if err != nil {
		return err
	}
	c.orchestrator, c.hostCgroups, c.daemons = shoal{c.lab}, pidsCgroups+"/shoal", []string{config.Cgroup}
	for _, h := range c.lab.Hosts() {
		for _, image := range config.Images {
			if err := h.LoadImage(ctx, image); err != nil {
				return err
			}
		}
	}
	manager, worker := c.lab.Hosts()[0], c.lab.Hosts()[1]
	create := swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: manager.Address.String()}
	if err := manager.Call(ctx, http.MethodPost, "/swarm/init", create, nil); err != nil {
		return err
	}
	var created swarm.Swarm
	if err := manager.Call(ctx, http.MethodGet, "/swarm", nil, &created); err != nil {
		return err
	}
	join := swarm.JoinRequest{ListenAddr: create.ListenAddr, RemoteAddrs: []string{create.AdvertiseAddr + ":2377"},
		JoinToken: created.JoinTokens.Worker}
	if err := worker.Call(ctx, http.MethodPost, "/swarm/join", join, nil); err != nil {
		return err
	}
	request := network.CreateRequest{Name: overlay, Driver: "overlay"}
	return manager.Call(ctx, http.MethodPost, "/networks/create", request, nil)
}

func (o shoal) ready(ctx context.Context) error { return o.lab.Ready(ctx) }

func (o shoal) create(ctx context.Context, s service) error {
	spec := lab.Service(s.name, uint64(s.replicas), lab.Attached(overlay), lab.Published(uint32(s.port), network.TCP))
	spec.EndpointSpec.Ports[0].TargetPort = uint32(s.targetPort)
	spec.TaskTemplate.RestartPolicy = nil
	// An update keeps the names of the tasks. Without a name, the application reports its host name, as in a pod.
	spec.TaskTemplate.ContainerSpec.Env = []string{"SHOAL_TASK="}
	if s.node != "" {
		lab.On(s.node)(&spec)
	}
	if s.tuned {
		spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	}
	return o.lab.Hosts()[0].Call(ctx, http.MethodPost, "/services/create", spec, nil)
}

func (o shoal) update(ctx context.Context, s service) error {
	_, err := web.Change(ctx, o.lab, s.name, func(spec *swarm.ServiceSpec) {
		spec.TaskTemplate.ContainerSpec.Image = s.image()
	})
	return err
}

func (o shoal) remove(ctx context.Context, s service) error {
	return o.lab.Hosts()[0].Call(ctx, http.MethodDelete, "/services/"+s.name, nil, nil)
}

func (o shoal) virtualIP(ctx context.Context, s service) (netip.Addr, error) {
	return lab.VirtualIP(ctx, o.lab.Hosts()[0], s.name, overlay)
}
