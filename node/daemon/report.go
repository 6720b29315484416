package daemon

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/logopts"
	"shoal/control/api/problem"
	"shoal/control/schema"
	"shoal/node/agent"
	"shoal/node/engineapi"
	"shoal/node/netview"
)

// harmlessConditions are omitted from the node's status message, because nothing is wrong with the node.
var harmlessConditions = []api.ProblemCode{problem.PortWithoutAddress, problem.NetworkRepaired, problem.FirewallDenies}

// Describe implements cluster.Daemon.
func (d *Daemon) Describe() api.NodeReport {
	nanoCPUs, memory := engineapi.Resources()
	can, own := d.currentCapabilities(), d.cfg.Settings()
	var shown []string
	for _, c := range can.Conditions {
		if !slices.Contains(harmlessConditions, c.Code) {
			shown = append(shown, c.Message)
		}
	}
	r := api.NodeReport{
		Message:       strings.Join(shown, "; "),
		ReportedState: api.ReportedState{Capabilities: can},
		Description: swarm.NodeDescription{
			Hostname: d.cfg.Hostname, Platform: agent.Platform(),
			Resources: swarm.Resources{
				NanoCPUs: nanoCPUs, MemoryBytes: memory, GenericResources: own.GenericResources,
			},
			Engine: swarm.EngineDescription{
				EngineVersion: d.cfg.Version,
				Labels:        d.engineLabels(own.Labels),
				Plugins:       builtinPlugins(),
			},
		},
	}
	r.Description = d.describeExtensions(r.Description)
	r.VolumeResults = d.clusterVolumes.Results()
	// The results come first: a report that completes a move must also list the moved volume.
	r.VolumeMoveResults = d.mover.Load().Results()
	r.Volumes = d.volumes.Inventory()
	r.Standbys = d.standbys.Reports()
	r.ContainerFailures = d.containerFailures()
	return r
}

// currentCapabilities adds the notices that must stay out of Messages, which older managers show as errors.
func (d *Daemon) currentCapabilities() api.Capabilities {
	can := d.withTunnelSupport(d.capabilities.report())
	r := d.running.Load()
	if r == nil {
		return can
	}
	repairs, _ := r.syncer.Repairs()
	if count, _ := netview.RecentRepairs(repairs, time.Now()); count > 0 {
		can.Conditions = append(can.Conditions, r.syncer.RepairCondition())
	}
	can.Conditions = slices.Concat(can.Conditions, r.syncer.DeniedConditions(), d.images.Conditions())
	return can
}

func (d *Daemon) containerFailures() api.ContainerFailures {
	if d.standalone == nil {
		return api.ContainerFailures{}
	}
	return d.standalone.Failures(time.Now(), d.tasks())
}

// selfAsNode returns the parts of the node's report in which package overview looks for problems.
func (d *Daemon) selfAsNode() *api.Node {
	n := &api.Node{}
	n.Description.Hostname = d.cfg.Hostname
	n.Capabilities, n.ContainerFailures = d.currentCapabilities(), d.containerFailures()
	return n
}

// schemaDigest lets netctl install compare a package with this build.
var schemaDigest = sync.OnceValue(func() string { return schema.Current().Digest(api.ProtocolVersion) })

// builtinPlugins returns what every node can use, for the scheduler and docker node inspect.
func builtinPlugins() []swarm.PluginDescription {
	list := []swarm.PluginDescription{{Type: "Network", Name: "overlay"}, {Type: schema.Plugin, Name: schemaDigest()}}
	for _, name := range logopts.Drivers() {
		list = append(list, swarm.PluginDescription{Type: "Log", Name: name})
	}
	return list
}

// requestReport has the node describe itself to the managers soon.
func (d *Daemon) requestReport() {
	d.extensions.outdated.Store(true)
	if a := d.agent(); a != nil {
		a.RequestReport()
	}
}

// reportRemoteAccess tells the managers whether this node listens on the port of `netctl remote`.
func (d *Daemon) reportRemoteAccess(port uint16, failure error) {
	var conditions []api.Condition
	if failure != nil {
		conditions = problem.Conditions(problem.RemoteAccessFailed, failure.Error())
	}
	// The condition comes first, because a port without a condition counts as open.
	d.capabilities.setConditions("remote access", conditions)
	d.capabilities.set(func(can *api.Capabilities) { can.RemotePort = port })
	d.requestReport()
}
