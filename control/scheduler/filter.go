package scheduler

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/scheduler/constraint"
)

// request is what a group of equal tasks requires of a node.
type request struct {
	serviceID   string
	reserve     swarm.Resources
	constraints []constraint.Constraint
	// invalidConstraints is set if the constraints cannot be parsed.
	invalidConstraints bool
	platforms          []swarm.Platform
	ports              []api.PortKey
	maxReplicas        int
	// standalone is set for a container that somebody started by hand. It runs on that node, whatever the node's
	// availability.
	standalone bool
	// encrypted is set if a network of the task must be encrypted.
	encrypted bool
	// lans are the macvlan and ipvlan networks of the task.
	lans []*swarm.Network
	// version is the lowest api.ProtocolVersion that knows what the task uses.
	version int
	devices []labels.Device
	// env can select GPUs for the runtime nvidia.
	env []string
	// volumeDrivers are the plugins that the task's volumes need.
	volumeDrivers []string
	// clusterMounts are the mounts that need a cluster volume, and volumes tells who has one.
	clusterMounts []volumeMount
	volumes       *volumes
	// writesMounts is set if the task may find its data on a node that has had a task of its service.
	writesMounts bool
	// firstMounts are the local volumes of a new service. location says where a bound task must run.
	firstMounts []mount.Mount
	location    Location
	// takesBusy is set once only busy nodes are left. A task on such a node is better than none.
	takesBusy bool
	// takesFullDisk is set once only nodes with a nearly full disk are left.
	takesFullDisk bool
}

func (s *Scheduler) newRequest(t *api.Task) request {
	r := request{serviceID: t.ServiceID, reserve: reservations(&t.Spec), ports: hostPorts(t.Ports),
		standalone: t.Standalone(), volumes: s.volumes, writesMounts: api.WritesMounts(&t.Spec)}
	if t.Standby {
		r.version = api.StandbyVersion
	}
	if p := t.Spec.Placement; p != nil {
		parsed, err := constraint.Parse(p.Constraints)
		r.constraints, r.invalidConstraints = parsed, err != nil
		r.platforms, r.maxReplicas = p.Platforms, int(p.MaxReplicas)
	}
	settings, _ := labels.Parse(t.ServiceLabels) // the managers refuse invalid labels
	r.devices, r.firstMounts = settings.Devices, s.firstMounts(t)
	if api.NeedsDeviceVersion(r.devices) {
		r.version = max(r.version, api.DeviceVersion)
	}
	if c := t.Spec.ContainerSpec; c != nil {
		r.env = c.Env
	}
	r.volumeDrivers, r.clusterMounts = volumeDrivers(&t.Spec), s.volumes.mountsOf(t)
	for i := range t.NetworksAttachments {
		n := &t.NetworksAttachments[i].Network
		r.encrypted = r.encrypted || api.Encrypted(n)
		if api.IsLAN(n) {
			r.lans = append(r.lans, n)
		}
	}
	for _, kind := range api.Kinds {
		if kind.Since > r.version && kind.UsedBy != nil && len(kind.UsedBy(t)) > 0 {
			r.version = kind.Since
		}
	}
	return r
}

// filter is one reason why a node may not take a task.
type filter struct {
	accepts func(*request, *node) bool
	// cause selects the advice for the task. It is empty if the filter has no advice of its own.
	cause api.ProblemCode
	// one and many are the texts for one refused node and for %d.
	one, many string
	// why, if not nil, returns what is wrong with a refused node.
	why func(*request, *node) string
}

// filters are applied in this order. The first one that refuses a node is the reason that is reported.
var filters = []filter{
	{ready, "", "1 node not available for new tasks", "%d nodes not available for new tasks", nil},
	{withVolumes, "", "1 node does not have the volumes", "%d nodes do not have the volumes", nil},
	{resources, problem.CauseResources, "insufficient resources on 1 node", "insufficient resources on %d nodes", nil},
	{plugins, problem.CausePlugin, "missing plugin on 1 node", "missing plugin on %d nodes", missingPlugins},
	{constraints, "", "scheduling constraints not satisfied on 1 node",
		"scheduling constraints not satisfied on %d nodes", nil},
	{platform, problem.CausePlatform, "unsupported platform on 1 node", "unsupported platform on %d nodes", nil},
	{protocolVersion, problem.CauseOldNodes, "1 node runs a version of Shoal that is too old for the task",
		"%d nodes run a version of Shoal that is too old for the task", nil},
	{devices, problem.CauseDevice, "missing devices on 1 node", "missing devices on %d nodes", missingDevices},
	{parents, problem.CauseParent, "missing parent interface on 1 node", "missing parent interface on %d nodes",
		missingParent},
	{encryption, "", "1 node does not support encrypted networks",
		"%d nodes do not support encrypted networks", cannotEncrypt},
	{ports, problem.CauseHostPort, "host-mode port already in use on 1 node",
		"host-mode port already in use on %d nodes", keepsOwnPort},
	{maxReplicas, problem.CauseMaxReplicas, "max replicas per node limit exceed",
		"max replicas per node limit exceed", nil},
	{clusterVolumes, problem.CauseClusterVolume, "cannot fulfill requested volumes on 1 node",
		"cannot fulfill requested volumes on %d nodes", noClusterVolume},
	{hasDiskSpace, "", "1 node is low on disk space", "%d nodes are low on disk space", nil},
	{hasRoom, "", "1 node is busy", "%d nodes are busy", nil},
}

// diskFilter and busyFilter are the indexes of hasDiskSpace and hasRoom in filters. They come last, so they count only
// nodes that fit otherwise.
var diskFilter, busyFilter = len(filters) - 2, len(filters) - 1

// relax admits the next group of avoided nodes, and reports whether there is one. Busy nodes come first, because a task
// is only slow there, but may fail on a full disk.
func (r *request) relax(refused refusals) bool {
	switch {
	case !r.takesBusy && refused[busyFilter].count > 0:
		r.takesBusy = true
	case !r.takesFullDisk && refused[diskFilter].count > 0:
		r.takesFullDisk = true
	default:
		return false
	}
	return true
}

// hasDiskSpace rejects nodes whose disk is nearly full. It does not send a task away from its data.
func hasDiskSpace(r *request, n *node) bool {
	return !n.diskFull || r.takesFullDisk || r.mayHaveData(n)
}

func isDiskFull(n *api.Node) bool {
	return slices.ContainsFunc(problem.ConditionsOf(n), func(c api.Condition) bool {
		return c.Code == problem.DiskNearlyFull
	})
}

// hasRoom refuses nodes that are at their limit. It does not send a task away from its data.
func hasRoom(r *request, n *node) bool {
	return !n.Busy || r.takesBusy || r.mayHaveData(n)
}

// mayHaveData reports whether the node has a volume of a new service, or whether an earlier task in the service's
// history may have left files there.
func (r *request) mayHaveData(n *node) bool {
	return r.writesMounts && n.had[r.serviceID] > 0 || r.hasVolume(n)
}

func ready(r *request, n *node) bool {
	return n.Status.State == swarm.NodeStateReady &&
		(r.standalone || n.Spec.Availability == swarm.NodeAvailabilityActive)
}

func resources(r *request, n *node) bool {
	have := n.Description.Resources
	_, generic := n.pickGeneric(r.reserve.GenericResources)
	return generic && fits(r.reserve.NanoCPUs, n.reserved.NanoCPUs, have.NanoCPUs) &&
		fits(r.reserve.MemoryBytes, n.reserved.MemoryBytes, have.MemoryBytes)
}

// fits reports whether have has room for more besides what is taken. It forms no sum that could overflow. taken is
// below 0 only if its own sum has overflowed.
func fits(more, taken, have int64) bool {
	return more == 0 || taken >= 0 && taken <= have && more <= have-taken
}

func constraints(r *request, n *node) bool {
	return !r.invalidConstraints && constraint.Match(r.constraints, n.Node)
}

func platform(r *request, n *node) bool {
	if len(r.platforms) == 0 {
		return true
	}
	have := n.Description.Platform
	for _, p := range r.platforms {
		os := p.OS == "" || strings.EqualFold(p.OS, have.OS)
		if os && (p.Architecture == "" || constraint.Arch(p.Architecture) == constraint.Arch(have.Architecture)) {
			return true
		}
	}
	return false
}

// protocolVersion refuses nodes that do not get some of what the task uses, see api.KindInfo.Since.
func protocolVersion(r *request, n *node) bool {
	return r.version == 0 || n.ProtocolVersion() >= r.version
}

func devices(r *request, n *node) bool {
	return missingDevices(r, n) == ""
}

// missingDevices names the devices of the task that the node does not have.
func missingDevices(r *request, n *node) string {
	return strings.Join(n.MissingDevices(r.devices, r.env), ", ")
}

func parents(r *request, n *node) bool { return missingParent(r, n) == "" }

// missingParent describes the first macvlan or ipvlan network of the task that the node cannot join.
func missingParent(r *request, n *node) string {
	for _, lan := range r.lans {
		if err := n.LAN.CheckParent(lan); err != nil {
			return n.Description.Hostname + ": " + err.Error()
		}
	}
	return ""
}

// encryption refuses nodes that would have to send the frames of an encrypted network in the clear.
func encryption(r *request, n *node) bool {
	can, _ := n.Capabilities.CanEncrypt()
	return can || !r.encrypted
}

func cannotEncrypt(_ *request, n *node) string {
	_, why := n.Capabilities.CanEncrypt()
	return n.Description.Hostname + ": " + why
}

func ports(r *request, n *node) bool {
	for _, p := range r.ports {
		if n.ports[p] > 0 {
			return false
		}
	}
	return true
}

// keepsOwnPort says what follows if a task of the same service has the port: an update that starts the new task first
// would wait for it without end.
func keepsOwnPort(r *request, n *node) string {
	if n.services[r.serviceID] == 0 {
		return ""
	}
	return "only one task of this service can run per node, so updates must stop the old task first (--update-order " +
		"stop-first)"
}

func maxReplicas(r *request, n *node) bool {
	return r.maxReplicas == 0 || n.services[r.serviceID] < r.maxReplicas
}

// refusals counts the refused nodes of each filter, by its index in filters.
type refusals []refusal

type refusal struct {
	count int
	why   string // of the first refused node, if the filter gives one
}

// admit reports whether the node may take a task. If not, it counts the refusal.
func (r *request) admit(n *node, refused refusals) bool {
	for i := range filters {
		if filters[i].accepts(r, n) {
			continue
		}
		refused[i].count++
		if filters[i].why != nil && refused[i].why == "" {
			refused[i].why = filters[i].why(r, n)
		}
		return false
	}
	return true
}

// cause returns the cause of the last filter that rejected a node, because that node was the closest to fitting.
func (refused refusals) cause() api.ProblemCode {
	for i, r := range slices.Backward(refused) {
		if r.count > 0 && filters[i].cause != "" {
			return filters[i].cause
		}
	}
	return problem.CauseRequirements
}

// explain returns the refusals as text, the most frequent reason first. It resets the counts.
func (refused refusals) explain() string {
	var reasons []string
	for worst := refused.worst(); worst >= 0; worst = refused.worst() {
		reasons = append(reasons, filters[worst].words(refused[worst]))
		refused[worst].count = 0
	}
	if len(reasons) == 0 {
		return "no suitable node"
	}
	return "no suitable node (" + strings.Join(reasons, "; ") + ")"
}

func (f *filter) words(r refusal) string {
	words := f.one
	if r.count > 1 && strings.Contains(f.many, "%d") {
		words = fmt.Sprintf(f.many, r.count)
	}
	if r.why != "" {
		words += ": " + r.why
	}
	return words
}

func (refused refusals) worst() int {
	worst := -1
	for i, r := range refused {
		if r.count > 0 && (worst < 0 || r.count > refused[worst].count) {
			worst = i
		}
	}
	return worst
}

// volumeDrivers returns the volume plugins that a task needs. Every node has the driver local.
func volumeDrivers(t *swarm.TaskSpec) (names []string) {
	if t.ContainerSpec == nil {
		return nil
	}
	for _, m := range t.ContainerSpec.Mounts {
		if m.VolumeOptions == nil || m.VolumeOptions.DriverConfig == nil {
			continue
		}
		if name := m.VolumeOptions.DriverConfig.Name; name != "" && name != api.LocalVolumeDriver {
			names = append(names, name)
		}
	}
	return names
}

// plugins refuses nodes that do not have every volume plugin of the task.
func plugins(r *request, n *node) bool { return missingPlugins(r, n) == "" }

// missingPlugins names the volume plugins of the task that the node does not have.
func missingPlugins(r *request, n *node) string {
	var missing []string
	for _, name := range r.volumeDrivers {
		if !slices.Contains(missing, name) && !slices.ContainsFunc(n.Description.Engine.Plugins,
			func(p swarm.PluginDescription) bool {
				// Plugins that come as images have a tag, and users may leave out latest.
				return p.Type == "Volume" && (p.Name == name || p.Name == name+":latest")
			}) {
			missing = append(missing, name)
		}
	}
	return strings.Join(missing, ", ")
}
