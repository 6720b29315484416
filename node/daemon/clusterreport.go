package daemon

import (
	"crypto/ed25519"
	"net"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/ca"
	"shoal/node/agent"
	"shoal/node/engineapi"
)

// source implements dispatch.Source. It reports the node's description and, once there is an agent, the states of its
// tasks.
type source struct{ m *member }

func (s source) agent() *agent.Agent {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	return s.m.agent
}

// Node implements dispatch.Source.
func (s source) Node() api.NodeReport {
	state := s.m.joinState()
	r := s.m.d.report(&state, s.m.source.Current())
	r.VolumeResults, r.Busy = s.m.d.clusterVolumes.Results(), s.m.sampler.Load().Busy()
	r.EndpointKey = s.m.endpointKey.Public().(ed25519.PublicKey)
	if n := s.m.network(); n != nil {
		n.describe(&r)
	}
	return r
}

// All implements dispatch.Source.
func (s source) All() []api.TaskReport {
	if a := s.agent(); a != nil {
		return a.AllReports()
	}
	return nil
}

// Unreported implements dispatch.Source.
func (s source) Unreported() []api.TaskReport {
	if a := s.agent(); a != nil {
		return a.Unreported()
	}
	return nil
}

// Requeue implements dispatch.Source.
func (s source) Requeue(reports []api.TaskReport) {
	if a := s.agent(); a != nil {
		a.Requeue(reports)
	}
}

// AppliedRevision implements dispatch.Source.
func (s source) AppliedRevision() api.AppliedRevision {
	if a := s.agent(); a != nil {
		return a.AppliedRevision()
	}
	return api.AppliedRevision{}
}

// Wake implements dispatch.Source.
func (s source) Wake() <-chan struct{} {
	if a := s.agent(); a != nil {
		return a.Wake()
	}
	return nil
}

// report returns the node's description for the managers.
func (d *Daemon) report(state *joinState, creds *ca.Credentials) api.NodeReport {
	nanoCPUs, memory := engineapi.Resources()
	host, _, err := net.SplitHostPort(state.AdvertiseAddr)
	if err != nil {
		host = state.AdvertiseAddr
	}
	can, own := d.capabilities.report(), d.cfg.Settings()
	shown := slices.DeleteFunc(slices.Clone(can.Messages), api.IsNoAddressMessage)
	r := api.NodeReport{
		Addr: host, DataPathAddr: state.DataPathAddr, Message: strings.Join(shown, "; "),
		ReportedState: api.ReportedState{Capabilities: can},
		Description: swarm.NodeDescription{
			Hostname: d.cfg.Hostname, Platform: agent.Platform(),
			Resources: swarm.Resources{
				NanoCPUs: nanoCPUs, MemoryBytes: memory, GenericResources: own.GenericResources,
			},
			Engine: swarm.EngineDescription{
				EngineVersion: d.cfg.Version,
				Labels:        d.engineLabels(own.Labels),
				Plugins:       d.plugins(),
			},
			TLSInfo: creds.TLSInfo(),
		},
	}
	d.clusterVolumes.Describe(&r.Description)
	if d.host.Devices != nil {
		r.Description = api.WithDevices(r.Description, d.host.Devices())
	}
	if state.Role == swarm.NodeRoleManager {
		r.RaftAddr = state.AdvertiseAddr
	}
	return r
}

// plugins returns what this node can use, for the scheduler and docker node inspect.
func (d *Daemon) plugins() []swarm.PluginDescription {
	list := []swarm.PluginDescription{{Type: "Network", Name: "overlay"}}
	for _, name := range logopts.Drivers() {
		list = append(list, swarm.PluginDescription{Type: "Log", Name: name})
	}
	for _, name := range d.volumes.ReadyDrivers() {
		list = append(list, swarm.PluginDescription{Type: "Volume", Name: name})
	}
	return list
}

// requestReport has the node describe itself to the managers soon.
func (d *Daemon) requestReport() {
	if a := d.agent(); a != nil {
		a.RequestReport()
	}
}

// agent returns the agent that runs the cluster's tasks on this node. It is nil outside a cluster, and before the first
// assignment.
func (d *Daemon) agent() *agent.Agent {
	if m := d.current(); m != nil {
		return source{m}.agent()
	}
	return nil
}

// refreshContainers makes the agent follow a change of the containers outside services.
func (d *Daemon) refreshContainers() {
	if r := d.running.Load(); r != nil {
		r.agent.Refresh()
	}
}

// tasks returns the agent for the API, nil while none runs.
func (d *Daemon) tasks() engineapi.Tasks {
	if r := d.running.Load(); r != nil {
		return r.agent
	}
	return nil
}
