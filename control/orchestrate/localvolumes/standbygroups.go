package localvolumes

import (
	"cmp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/orchestrate"
	"shoal/control/template"
)

// StandbyPolicy is what the labels request for the volumes that some services share.
type StandbyPolicy struct {
	// Interval is zero if the volumes are not copied, and Reason then says why.
	Interval, PauseLimit time.Duration
	Reason               string
	// Declined is set if the operator has chosen to have no copy.
	Declined bool
}

// StandbyPolicyOf combines the labels of services that are paused together. The value off takes precedence over an
// interval, and any label over the swarm's default. The shortest durations apply.
func StandbyPolicyOf(v View, services ...*api.Service) (p StandbyPolicy) {
	unsuitable, onlyJobs := "", true
	for _, s := range services {
		if limit, err := labels.ParsePauseLimit(s.Spec.Labels[labels.PauseLimit]); err == nil {
			p.PauseLimit = min(cmp.Or(p.PauseLimit, limit), limit)
		}
		if interval, err := labels.ParseStandby(s.Spec.Labels[labels.Standby]); interval > 0 {
			p.Interval = min(cmp.Or(p.Interval, interval), interval)
		} else if err == nil {
			return StandbyPolicy{Declined: true, Reason: "service " + s.Spec.Name + " has " + labels.Standby + "=off"}
		}
		onlyJobs = onlyJobs && s.IsJob()
		member := cmp.Or(labels.Value(s.Spec.Labels, labels.Quorum), labels.Off) != labels.Off
		p.Declined = p.Declined || member
		const noDefault = ", so the swarm's default does not apply"
		if member {
			unsuitable = "service " + s.Spec.Name + " has the label " + labels.Quorum + noDefault
		} else if !s.IsJob() && s.Replicas() > 1 {
			unsuitable = "service " + s.Spec.Name + " has several replicas" + noDefault
		}
	}
	p.PauseLimit = cmp.Or(p.PauseLimit, labels.DefaultPauseLimit)
	switch interval, err := labels.ParseStandby(v.Cluster().Spec.Labels[labels.DefaultStandby]); {
	case p.Interval > 0:
		p.Declined = false
	case onlyJobs:
		p.Reason = stoppedUnused
	case err == nil && interval == 0:
		p.Declined, p.Reason = true, "the swarm's default is off"
	case unsuitable != "":
		p.Reason = unsuitable
	case err != nil:
		p.Reason = "neither the service nor the swarm sets an interval"
	default:
		p.Interval = interval
	}
	return p
}

// NotCopyable returns why Shoal cannot copy a volume or a path that a slot mounts, or "".
func NotCopyable(s *api.Service, slot int, volume string) string {
	if api.IsHostPath(volume) {
		return "path " + volume + " is a directory of the host"
	}
	if slices.ContainsFunc(api.LocalVolumeMounts(&s.Spec.TaskTemplate), func(m mount.Mount) bool {
		return hasDriverOptions(m) && template.VolumeName(&s.Spec, m.Source, slot) == volume
	}) {
		return "volume " + volume + " has driver options, which describe storage on its node"
	}
	return ""
}

// standbyGroup contains the bound volumes of one node that are copied in one pause.
type standbyGroup struct {
	from     *api.Node
	volumes  []string
	users    []user
	services []*api.Service
}

// someServices limits usersOn, which would otherwise read the tasks of all services for each node.
type someServices struct {
	View
	services []*api.Service
}

// Services implements View.
func (v someServices) Services() []*api.Service { return v.services }

// standbyGroups returns the groups of a node. jobs lists the jobs that mount each volume, because they have no claims.
func standbyGroups(v View, n *api.Node, jobs map[string][]*api.Service) (groups []standbyGroup) {
	var services []*api.Service
	var names []string
	for _, b := range v.BindingsByNode(n.ID) {
		copyable := b.Confirmed && !b.Released && !api.IsHostPath(b.Volume)
		for _, c := range b.Claims {
			if s := v.ServiceByName(c.Service); s != nil {
				services, copyable = append(services, s), copyable && NotCopyable(s, c.Slot, b.Volume) == ""
			}
		}
		if copyable {
			names, services = append(names, b.Volume), append(services, jobs[b.Volume]...)
		}
	}
	// A volume that has disappeared stays in its group, so that the complete copy remains the current one.
	slices.Sort(names)
	bound := &api.Node{ReportedState: api.ReportedState{Volumes: &api.VolumeInventory{Local: names}}}
	users, seen := usersOn(someServices{v, distinctServices(services)}, n), map[string]bool{}
	for _, name := range names {
		if seen[name] {
			continue
		}
		g := standbyGroup{from: n}
		g.volumes, g.users = group(slices.Clone(users), bound.HasLocalVolume, name)
		for _, volume := range g.volumes {
			seen[volume] = true
		}
		if g.volumes, g.users = withoutExcluded(v, n.ID, g.volumes, g.users); len(g.volumes) == 0 {
			continue
		}
		for _, u := range g.users {
			g.services = append(g.services, u.service)
		}
		g.services = distinctServices(g.services)
		groups = append(groups, g)
	}
	return groups
}

func distinctServices(services []*api.Service) []*api.Service {
	slices.SortFunc(services, func(a, b *api.Service) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	return slices.Compact(services)
}

func jobsByVolume(v View) map[string][]*api.Service {
	jobs := map[string][]*api.Service{}
	for _, s := range v.Services() {
		if s.IsJob() && orchestrate.Stays(v, s) {
			for _, volume := range template.LocalVolumes(&s.Spec, &s.Spec.TaskTemplate, 1) {
				jobs[volume] = append(jobs[volume], s)
			}
		}
	}
	return jobs
}
