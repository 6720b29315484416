package daemon

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/dockerapi"
	"shoal/node/agent"
	"shoal/node/bridges"
	"shoal/node/containers"
	"shoal/node/plan"
	"shoal/node/runtime"
	"shoal/overlay/rtnl"
)

// localNetworks has the networks that every Docker node has and the node's own bridges, and on a worker also those of
// the cluster that the managers sent to it.
type localNetworks struct{ d *Daemon }

// List implements dockerapi.LocalNetworks.
func (l localNetworks) List() []network.Inspect {
	out, tasks := l.assigned(), l.containerTasks()
	usual := network.Inspect{}
	for _, n := range l.d.bridges.List() {
		if n.ID == bridges.DefaultID {
			usual = dockerapi.ShowBridge(n, tasks)
		} else {
			out = append(out, dockerapi.ShowBridge(n, tasks))
		}
	}
	for _, n := range [][2]string{{"bridge", "bridge"}, {"host", "host"}, {"none", "null"}} {
		out = append(out, network.Inspect{
			Network: network.Network{
				Name: n[0], ID: api.PredefinedNetworkID(n[0]), Scope: "local", Driver: n[1], EnableIPv4: true,
				IPAM:    network.IPAM{Driver: "default", Config: []network.IPAMConfig{}},
				Options: map[string]string{}, Labels: map[string]string{},
			},
			Containers: map[string]network.EndpointResource{},
		})
		if n[0] == network.NetworkBridge {
			bridge := &out[len(out)-1]
			bridge.Created, bridge.IPAM.Config = usual.Created, usual.IPAM.Config
			maps.Copy(bridge.Containers, usual.Containers)
			l.describeBridge(bridge)
		}
	}
	return out
}

// containerTasks returns the tasks of the standalone containers that run.
func (l localNetworks) containerTasks() (tasks []*api.Task) {
	for _, r := range l.d.standalone.Records() {
		if st, err := l.d.containers.Get(l.d.base, r.ID); err == nil && st.State == runtime.Running {
			t := &api.Task{}
			t.ID, t.Name, t.Spec.Runtime = r.TaskID, r.Name, swarm.RuntimeNetworkAttachment
			t.NetworksAttachments, t.Status.ContainerStatus = r.Attachments, &swarm.ContainerStatus{ContainerID: r.ID}
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// Create implements dockerapi.LocalNetworks. The bridge is there when it returns.
func (l localNetworks) Create(ctx context.Context, n *api.Network) error {
	r, err := l.d.node()
	if err != nil {
		return err
	}
	why := cmp.Or(r.syncer.Self().NoIPv6, r.syncer.Self().NoIPv6Outside)
	driver := *n.Spec.DriverConfiguration
	if err := containers.CheckLinks(driver); err != nil {
		return err
	}
	if api.HasParent(driver.Name) {
		if err := rtnl.CheckKind(driver.Name); err != nil {
			return api.Errorf(api.Unimplemented, "%w: load its module, or use another driver", err)
		}
		why = r.syncer.Self().NoIPv6 // the host routes nothing for it
	}
	if why != "" && n.Spec.IPv6Enabled && driver.Name != api.DriverConfigOnly {
		return api.Errorf(api.Invalid, "network %s cannot have IPv6: %s", n.Spec.Name, why)
	}
	if err := l.d.bridges.Create(n); err != nil {
		return err
	}
	if err := r.syncer.Sync(ctx); err != nil {
		defer r.syncer.Trigger()
		return errors.Join(err, l.d.bridges.Remove(n.ID))
	}
	l.d.requestReport() // it lists the config-only networks
	l.d.emitNetwork(events.ActionCreate, n.ID, map[string]string{"name": n.Spec.Name, "type": n.DriverState.Name})
	return nil
}

// Remove implements dockerapi.LocalNetworks.
func (l localNetworks) Remove(ctx context.Context, id string) error {
	n, err := l.d.bridges.Find(id)
	if err != nil {
		return err
	}
	if err := l.d.standalone.UnlessOn(ctx, n, func() error { return l.d.bridges.Remove(id) }); err != nil {
		return err
	}
	l.d.emitNetwork(events.ActionDestroy, id, map[string]string{"name": n.Spec.Name, "type": n.DriverState.Name})
	return l.d.SyncNetwork(ctx)
}

// subnetsInUse implements bridges.Config.InUse.
func (d *Daemon) subnetsInUse() (used bridges.InUse, err error) {
	var networks []*api.Network
	var nodes []*api.Node
	if s := d.store(); s != nil {
		networks, nodes = s.View().Networks(), s.View().Nodes()
	} else if a := d.agent(); a != nil {
		networks, _, nodes = a.Lists()
	}
	for _, n := range networks {
		for _, c := range cmp.Or(n.IPAMOptions, &swarm.IPAMOptions{}).Configs {
			used.Overlays = append(used.Overlays, c.Subnet)
		}
	}
	used.Hosts = map[netip.Addr]string{}
	for _, n := range nodes {
		if addr, err := netip.ParseAddr(n.Status.Addr); err == nil {
			used.Hosts[addr.Unmap()] = "node " + cmp.Or(n.Description.Hostname, n.ID)
		}
		if n.Tunneled {
			used.Overlays = append(used.Overlays, netip.PrefixFrom(n.DataPathAddr, api.TunnelSubnetBits).Masked())
		}
	}
	used.Gateway = d.gateway().Masked()
	links, err := d.hostLinks()
	for _, l := range links {
		used.Routes = append(used.Routes, l.Prefixes()...)
		for _, addr := range l.Addrs {
			if !l.Inner { // netctl adopt gives a network the subnet that a bridge of dockerd still has
				used.Hosts[addr] = "this host's interface " + l.Name
			}
		}
	}
	return used, err
}

// gateway returns the address of the gateway bridge.
func (d *Daemon) gateway() netip.Prefix {
	var self plan.Self
	if subnet := d.gatewaySubnet.Load(); subnet != nil {
		self.GatewaySubnet = *subnet
	}
	return self.Gateway()
}

// describeBridge adds the addresses of the gateway bridge, and the containers of the tasks that are on no other
// network. Docker has these on its default bridge.
func (l localNetworks) describeBridge(bridge *network.Inspect) {
	gateway := l.d.gateway()
	bridge.IPAM.Config = append(bridge.IPAM.Config,
		network.IPAMConfig{Subnet: gateway.Masked(), Gateway: gateway.Addr()})
	a := l.d.agent()
	if a == nil {
		return
	}
	var tasks []*api.Task
	for _, t := range agent.List(a.Assigned().Tasks) {
		status, _ := a.Status(t.ID)
		if known := a.Task(t.ID); known != nil && t.OnBridge() && status.State == swarm.TaskStateRunning {
			running := *known
			running.Status = status
			tasks = append(tasks, &running)
		}
	}
	dockerapi.AddContainers(bridge, tasks)
}

// assigned returns the cluster's networks that the managers sent to this worker.
func (l localNetworks) assigned() []network.Inspect {
	a := l.d.agent()
	if a == nil || l.d.store() != nil {
		return nil
	}
	known := a.Assigned()
	var tasks []*api.Task
	for _, t := range agent.List(known.Tasks) {
		if status, here := a.Status(t.ID); here {
			running := *t
			running.Status = status
			tasks = append(tasks, &running)
		}
	}
	return dockerapi.ShowAssigned(agent.List(known.Networks), tasks)
}

func (d *Daemon) openBridges() (*bridges.Store, error) {
	cfg := bridges.Config{
		Dir: d.path("bridges"), InUse: d.subnetsInUse, Logger: d.cfg.Logger, DefaultAddr: d.cfg.BridgeAddr}
	for _, p := range d.cfg.AddressPools {
		cfg.Pools = append(cfg.Pools,
			alloc.LocalPool{Within: p, Bits: int(cmp.Or(d.cfg.SubnetSize, 24)), FromEnd: true})
	}
	return bridges.Open(cfg)
}

// renumberDefaultBridge follows a change of the setting bip, unless that would cut containers off.
func (d *Daemon) renumberDefaultBridge() {
	n := d.bridges.OutdatedDefault()
	if n == nil {
		return
	}
	err := d.standalone.UnlessOn(context.Background(), n, func() error { return d.bridges.Remove(n.ID) })
	if err != nil {
		d.cfg.Logger.Warn("failed to apply the bip setting: stop the containers on the default bridge and restart "+
			"shoald",
			"error", err)
	}
}
