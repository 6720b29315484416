package overview

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/template"
)

// A standby copy is overdue after lateIntervals, but not before minLate.
const (
	lateIntervals = 3
	minLate       = time.Minute
)

// LateAfter returns the age at which a standby copy is overdue.
func LateAfter(s *api.VolumeStandby) time.Duration { return max(lateIntervals*s.Interval, minLate) }

// deletionTime is how long a node may take to delete a copy without a notice.
const deletionTime = 10 * time.Minute

const noTarget = "no other node is up, satisfies the placement constraints and can take another copy"

// OfSingleServer returns one notice for all bound data of a cluster with one node, unless that data is backed up or the
// operator has accepted the risk.
func OfSingleServer(v View) []Problem {
	nodes := v.Nodes()
	if len(nodes) != 1 || v.Cluster().AgreedVersion().Nodes < labels.StandbyCopyVersion ||
		localvolumes.HasBackupJob(v) {
		return nil
	}
	for _, b := range v.BindingsByNode(nodes[0].ID) {
		for _, claim := range b.Claims {
			c := serviceCheck{view: v, s: v.ServiceByName(claim.Service)}
			if c.s != nil && !localvolumes.StandbyPolicyOf(v, c.s).Declined &&
				c.writtenSource(b.Volume, claim.Slot) != "" {
				p := Problem{ID: string(problem.KindVolume) + "/single-server", Code: problem.SingleServer,
					Since: b.CreatedAt, NodeID: b.NodeID}
				return []Problem{p.described(problem.Args{"node": nodes[0].Description.Hostname})}
			}
		}
	}
	return nil
}

// OfStandby returns at most one problem of a standby copy.
func OfStandby(now time.Time, v View, s *api.VolumeStandby) Findings {
	f, to, volume := Findings{now: now, ReadsNodes: true}, v.Node(s.To), s.Volumes[0]
	expected := s.Stopped == localvolumes.StoppedSuperseded
	if s.Discard {
		expected = orchestrate.Down(to) || !f.passed(s.UpdatedAt.Add(deletionTime))
	}
	if to == nil || expected {
		return f
	}
	p := f.ofStandby(v, s, to)
	if p.Code == "" {
		return f
	}
	status, services := localvolumes.StandbyStatus(now, v, s), localvolumes.ServicesUsing(v, volume, s.From)
	if status.SourceDown && len(services) > 0 && len(s.Origins) > 0 && !orchestrate.Down(to) {
		return f // the waiting service reports the copy
	}
	args := problem.Args{"volume": volume, "copy": localvolumes.CopyArgs(v, volume, s.From), "standby": s.ID,
		"node": status.To, "target": status.To, "service": "the job", "volumes": strings.Join(s.Volumes, ", ")}
	if p.Code == problem.StandbySpace && to.StandbyReport(s.ID).Failure == api.StandbyNoSourceSpace {
		args["target"] = status.From
	}
	if p.Code != problem.StandbyStopped && len(services) > 0 {
		p.ServiceID, args["service"] = services[0].ID, services[0].Spec.Name
	}
	p.ID = string(problem.KindVolume) + "/" + s.ID + "/standby"
	f.Problems = []Problem{p.described(args)}
	return f
}

// ofStandby returns the most important problem of a copy on the node to, or the zero value.
func (f *Findings) ofStandby(v View, s *api.VolumeStandby, to *api.Node) Problem {
	r := to.StandbyReport(s.ID)
	p := Problem{Since: s.Started, Reason: r.Error}
	if r.Time.After(p.Since) {
		p.Since = r.Time
	}
	if orchestrate.Down(to) {
		r.Failure, p.Reason = "", "node "+to.Description.Hostname+" is down"
	}
	switch {
	case s.Discard:
		return Problem{Code: problem.StandbyStopped, Since: s.UpdatedAt,
			Reason: "the node has not deleted it yet: " + cmp.Or(r.Error, "a backup may still be reading it")}
	case localvolumes.IsNewer(v, s):
		p.Code, p.Since, p.Reason = problem.StandbyOlder, s.UpdatedAt, "the volume's disk may have been restored"
	case localvolumes.IsReplaced(v, s):
		p.Code = problem.StandbyReplaced
	case s.Stopped != "":
		p.Code, p.Since, p.Reason = problem.StandbyStopped, s.UpdatedAt, s.Stopped+localvolumes.NewerThan(v, s)
	case r.Failure == api.StandbyNoSpace, r.Failure == api.StandbyNoSourceSpace:
		p.Code = problem.StandbySpace
	case r.Failure == api.StandbyPauseExceeded:
		p.Code = problem.StandbyPause
	case r.Failure == api.StandbyDamaged, f.passed(p.Since.Add(LateAfter(s))):
		p.Code, p.Reason = problem.StandbyLate, cmp.Or(p.Reason, "the round has not ended")
	case orchestrate.Down(to):
		return Problem{Code: problem.StandbyTargetDown, Since: to.DownSince, Reason: f.standbyAge(v, s)}
	case r.Time.IsZero():
		p.Code = problem.StandbyPending
	case s.From == s.To && len(v.Nodes()) == 1: // see OfSingleServer
		return Problem{}
	case s.From == s.To:
		return Problem{Code: problem.StandbyLocal, Since: s.CreatedAt, Reason: noTarget}
	case s.Obstacle != "":
		return Problem{Code: problem.StandbyObstructed, Since: s.UpdatedAt, Reason: s.Obstacle}
	case r.ImageError != "":
		return Problem{Code: problem.StandbyImage, Since: s.UpdatedAt, Reason: r.ImageError}
	default:
		return Problem{}
	}
	p.Reason = strings.TrimSuffix(f.standbyAge(v, s)+": "+p.Reason, ": ")
	return p
}

// standbyAge describes the age of a copy, and requests another look when the text can change.
func (f *Findings) standbyAge(v View, s *api.VolumeStandby) string {
	age := localvolumes.StandbyStatus(f.now, v, s).Age
	f.Wake = orchestrate.Earlier(f.Wake, f.now.Add(time.Minute-age%time.Minute))
	return localvolumes.StandbyAge(f.now, v, s)
}

// offerFailover adds the remedy to the problem of a waiting task, if a standby copy can replace its volume.
func (c *serviceCheck) offerFailover(p *Problem, t *api.Task, args problem.Args) {
	if volume, s := localvolumes.LostVolume(c.view, c.s, t); s != nil {
		p.Remedy, p.Volume, p.NodeID = FailOver, volume, s.From
		p.Reason += " (" + c.standbyAge(c.view, s) + ")"
		args["copy"] = localvolumes.CopyArgs(c.view, volume, s.From)
	}
}

// unprotected reports the service's bound data that has no standby copy. Replicas share one notice for each mount.
func (c *serviceCheck) unprotected() {
	bindings := c.view.BindingsByService(c.name)
	if len(bindings) == 0 || c.view.Cluster().AgreedVersion().Nodes < labels.StandbyCopyVersion ||
		len(c.view.Nodes()) == 1 { // see OfSingleServer
		return
	}
	policy, seen := localvolumes.StandbyPolicyOf(c.view, c.s), map[string]bool{}
	for _, b := range bindings {
		i := slices.IndexFunc(b.Claims, func(claim api.VolumeClaim) bool { return claim.Service == c.name })
		n := c.view.Node(b.NodeID)
		if i < 0 || policy.Declined || orchestrate.Down(n) || !n.HasLocalVolume(b.Volume) ||
			localvolumes.CurrentStandby(c.view, b.Volume, b.NodeID) != nil || localvolumes.ExcludedBy(c.view, b) != "" {
			continue
		}
		source := c.writtenSource(b.Volume, b.Claims[i].Slot)
		if source == "" || seen[source] || localvolumes.IsOutdated(c.view, b.Volume, b.NodeID) {
			continue
		}
		seen[source] = true
		p := Problem{Code: problem.VolumeNotCopyable, Since: b.CreatedAt, NodeID: b.NodeID,
			Reason: localvolumes.NotCopyable(c.s, b.Claims[i].Slot, b.Volume)}
		if p.Reason == "" {
			shared := localvolumes.StandbyPolicyOf(c.view, localvolumes.ServicesUsing(c.view, b.Volume, b.NodeID)...)
			p.Code, p.Reason = problem.VolumeNoStandby, cmp.Or(shared.Reason,
				noTarget+", or a service that shares one of its volumes prevents the copy")
		}
		c.add("/unprotected/"+source, p, problem.Args{"volume": b.Volume})
	}
}

// writtenSource returns the source of the mount through which a slot writes its own data to a volume or a path, or "".
func (c *serviceCheck) writtenSource(volume string, slot int) string {
	spec := &c.s.Spec.TaskTemplate
	if slices.ContainsFunc(api.HostPaths(spec), func(p api.HostPath) bool { return p.Path == volume && p.Writable }) {
		return volume
	}
	fromProject := strings.HasPrefix(volume, c.s.Spec.Labels[api.LabelStack]+api.FilesVolumeInfix)
	for _, m := range api.LocalVolumeMounts(spec) {
		if !m.ReadOnly && !fromProject && template.VolumeName(&c.s.Spec, m.Source, slot) == volume {
			return m.Source
		}
	}
	return ""
}
