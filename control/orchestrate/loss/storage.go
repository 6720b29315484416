package loss

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/template"
)

// storage is where a path of a service's containers is stored. Source is empty if the path does not outlast a task.
type storage struct {
	mount.Mount
	service *api.Service
	// subpath is relative to Source.
	subpath string
}

// storageAt returns the storage of a clean path in the containers.
func storageAt(s *api.Service, target string) storage {
	at, longest := storage{service: s}, 0
	for _, m := range mountPoints(&s.Spec) {
		if rest, inside := below(m.Target, target); inside && len(m.Target) > longest {
			longest, at.Mount = len(m.Target), m
			at.subpath = path.Join(cmp.Or(m.VolumeOptions, &mount.VolumeOptions{}).Subpath, rest)
		}
	}
	if at.Type == mount.TypeBind {
		if at.Source = path.Clean(at.Source); api.IsSystemPath(at.Source) {
			at.Source = ""
		}
	}
	return at
}

// mountPoints returns the mounts with clean targets, and then the uploads, which hide a volume's files too.
func mountPoints(spec *swarm.ServiceSpec) (all []mount.Mount) {
	for _, m := range api.Mounts(spec) {
		m.Target = path.Clean(m.Target)
		all = append(all, m)
	}
	for _, target := range archiveTargets(spec) {
		all = append(all, mount.Mount{Target: target, ReadOnly: true})
	}
	return all
}

func archiveTargets(spec *swarm.ServiceSpec) (targets []string) {
	for _, ref := range api.FileRefs(spec.TaskTemplate.ContainerSpec) {
		if target := ref.ArchiveTarget(); target != "" {
			targets = append(targets, target)
		}
	}
	return targets
}

// targets returns the sorted mount points of the services.
func targets(services ...*api.Service) (all []string) {
	for _, s := range services {
		for _, m := range mountPoints(&s.Spec) {
			all = append(all, m.Target)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// below reports whether a clean path is dir or is inside it, and returns the remainder.
func below(dir, name string) (rest string, inside bool) {
	if name == dir {
		return "", true
	}
	return strings.CutPrefix(name, dir+"/")
}

// volume returns the volume or host path of a slot. A name that depends on the node remains a template.
func (s storage) volume(slot int) string {
	return cmp.Or(template.VolumeName(&s.service.Spec, s.Source, slot), s.Source)
}

// location identifies the directory that stores a slot's data. It is empty without a source.
func (s storage) location(slot int) string {
	if s.Source == "" {
		return ""
	}
	return path.Join(s.volume(slot), s.subpath)
}

// slots returns how many slots have a volume of their own.
func (s storage) slots() int {
	if s.volume(1) == s.volume(2) {
		return 1
	}
	return int(max(s.service.Replicas(), 1))
}

func (s storage) writable() bool { return s.Source != "" && !s.ReadOnly }

// everWritable reports whether the service can write to the storage, or could before its mount became read-only.
func (s storage) everWritable() bool {
	return s.writable() || slices.Contains(s.service.FormerlyWritable, s.Source)
}

// isDataMount reports whether a path is the target of a writable mount that receives no upload.
func (s storage) isDataMount(target string) bool {
	return s.Target == target && s.writable() && !slices.Contains(archiveTargets(&s.service.Spec), target)
}

// inUse reports whether a running task mounts the storage, and may therefore have unsaved data for it.
func (s storage) inUse(v View) bool {
	return slices.ContainsFunc(v.TasksByService(s.service.ID), func(t *api.Task) bool {
		return t.Status.State == swarm.TaskStateRunning && mayHaveWritten(t, s.Source)
	})
}

func describe(location string) string {
	if api.IsHostPath(location) {
		return "path " + location
	}
	return "volume " + location
}

// sees reports whether a service mounts the data of a loss at any path.
func sees(s *api.Service, l api.Loss) bool {
	lost := path.Join(l.Name, l.Subpath)
	// The slot is a part of the name, and may have been scaled down since.
	slots := []int{1}
	for _, number := range numbers.FindAllString(l.Name, -1) {
		if slot, err := strconv.Atoi(number); err == nil {
			slots = append(slots, slot)
		}
	}
	return slices.ContainsFunc(slots, func(slot int) bool { return len(pathsTo(s, lost, slot)) > 0 })
}

// pathsTo returns the paths at which a slot's container sees a location.
func pathsTo(s *api.Service, location string, slot int) (paths []string) {
	for _, target := range targets(s) {
		rest, inside := below(storageAt(s, target).location(slot), location)
		if name := path.Join(target, rest); inside && storageAt(s, name).location(slot) == location {
			paths = append(paths, name)
		}
	}
	return paths
}

var numbers = regexp.MustCompile(`\d+`)

// probes returns a query for each copy that the service may have used. It includes the nodes of tasks, because a node
// reports a new volume with a delay.
func (s storage) probes(v View) (probes []Probe) {
	copies := map[[2]string]bool{}
	for _, t := range v.TasksByService(s.service.ID) {
		if n := v.Node(t.NodeID); n != nil && mayHaveWritten(t, s.Source) {
			copies[[2]string{n.ID, cmp.Or(template.VolumeNameOn(n, s.service, t, s.Source), s.Source)}] = true
		}
	}
	for slot := range s.slots() {
		volume := s.volume(slot + 1)
		for _, id := range holders(v, volume) {
			copies[[2]string{id, volume}] = true
		}
	}
	for _, c := range slices.SortedFunc(maps.Keys(copies), func(a, b [2]string) int {
		return slices.Compare(a[:], b[:])
	}) {
		released := func(b *api.VolumeBinding) bool { return b.NodeID == c[0] && b.Released }
		if !slices.ContainsFunc(v.Bindings(c[1]), released) {
			query := api.DataQuery{Volume: c[1], Subpath: s.subpath, Since: s.firstUse(v, c[0], c[1])}
			probes = append(probes, Probe{c[0], query})
		}
	}
	return probes
}

func mayHaveWritten(t *api.Task, source string) bool {
	return (t.Alive() || !t.StartedAt.IsZero()) && t.Spec.ContainerSpec != nil &&
		slices.ContainsFunc(t.Spec.ContainerSpec.Mounts, func(m mount.Mount) bool {
			return path.Clean(m.Source) == source
		})
}

// holders returns the nodes that have a volume or a path, or to which it is bound.
func holders(v View, volume string) (nodeIDs []string) {
	for _, b := range v.Bindings(volume) {
		if !b.Released {
			nodeIDs = append(nodeIDs, b.NodeID)
		}
	}
	if len(v.Bindings(volume)) > 0 {
		return nodeIDs
	}
	for _, n := range v.Nodes() {
		if n.HasLocalVolume(volume) || n.HasSharedVolume(volume) {
			nodeIDs = append(nodeIDs, n.ID)
		}
	}
	return nodeIDs
}

// clockTolerance covers the difference between the clocks of the leader, a node and its file system.
const clockTolerance = 2 * time.Second

// firstUse returns a time before which no task wrote to a copy, or the zero time. Older files came from the image or
// from the host's administrator.
func (s storage) firstUse(v View, nodeID, volume string) time.Time {
	if api.IsHostPath(volume) {
		first := s.service.CreatedAt
		for i, b := range v.Bindings(volume) {
			if i == 0 || b.CreatedAt.Before(first) {
				first = b.CreatedAt
			}
		}
		return first.Add(-clockTolerance)
	}
	created, startedEmpty := v.Node(nodeID).VolumeOrigin(volume)
	if !startedEmpty || s.VolumeOptions != nil && s.VolumeOptions.NoCopy {
		return time.Time{}
	}
	return time.Unix(created, 0).Add(-clockTolerance)
}

// importedAt returns when an operator filled a volume that no task has used yet, or the zero time.
func (s storage) importedAt(v View) time.Time {
	volume := s.volume(1)
	if len(v.Bindings(volume)) > 0 || s.VolumeOptions != nil && s.VolumeOptions.DriverConfig != nil &&
		len(s.VolumeOptions.DriverConfig.Options) > 0 {
		return time.Time{}
	}
	for _, n := range v.Nodes() {
		if created, startedEmpty := n.VolumeOrigin(volume); created > 0 && !startedEmpty {
			return time.Unix(created, 0)
		}
	}
	return time.Time{}
}
