package engineapi

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/node/runtime"
)

// hostPorts returns the ports of this host that lead to a container, none while it does not run.
func (a *API) hostPorts(c runtime.Status) (out []api.Binding) {
	tasks := a.cfg.Tasks()
	if c.State != runtime.Running {
		return nil
	}
	if r, own := a.catalog.Record(c.ID); own || tasks == nil {
		return r.Allocation.Bindings
	}
	status, _ := tasks.Status(c.Labels[runtime.LabelTask])
	for _, p := range status.PortStatus.Ports {
		out = append(out, api.Binding{Protocol: p.Protocol, Published: uint16(p.PublishedPort),
			Target: uint16(p.TargetPort)})
	}
	return out
}

// exposedBy returns the ports that a container's program listens on, as its image or the client's --expose says.
func (a *API) exposedBy(c runtime.Status, image runtime.Image) []network.Port {
	ports := image.Ports()
	if r, own := a.catalog.Record(c.ID); own {
		for p := range r.Request.Config.ExposedPorts {
			if !slices.Contains(ports, p) {
				ports = append(ports, p)
			}
		}
	}
	slices.SortFunc(ports, func(x, y network.Port) int {
		return cmp.Or(cmp.Compare(x.Num(), y.Num()), cmp.Compare(x.Proto(), y.Proto()))
	})
	return ports
}

// portsOf returns the ports column of docker ps: first the ports of the host, then those that are only exposed.
func portsOf(published []api.Binding, exposed []network.Port) []container.PortSummary {
	out := []container.PortSummary{}
	for _, p := range published {
		out = append(out, container.PortSummary{
			IP: cmp.Or(p.Addr, netip.IPv4Unspecified()), PrivatePort: p.Target,
			PublicPort: p.Published, Type: string(p.Protocol),
		})
	}
	for _, p := range exposed {
		if !slices.ContainsFunc(published, func(q api.Binding) bool { return leadsTo(q, p) }) {
			out = append(out, container.PortSummary{PrivatePort: p.Num(), Type: string(p.Proto())})
		}
	}
	return out
}

func leadsTo(q api.Binding, p network.Port) bool {
	return q.Target == p.Num() && string(q.Protocol) == string(p.Proto())
}

// portMapOf returns the ports as docker inspect has them: by the container's port, with those of the host that lead to
// it.
func portMapOf(published []api.Binding, exposed []network.Port) network.PortMap {
	out := network.PortMap{}
	for _, p := range exposed {
		out[p] = nil
	}
	for _, q := range published {
		if p, ok := network.PortFrom(q.Target, q.Protocol); ok {
			out[p] = append(out[p], network.PortBinding{
				HostIP: cmp.Or(q.Addr, netip.IPv4Unspecified()), HostPort: strconv.Itoa(int(q.Published)),
			})
		}
	}
	return out
}
