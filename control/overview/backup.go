package overview

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
)

// namedGaps is how many gaps of a backup a problem lists.
const namedGaps = 10

// BackupKeyPath is the path of the backup job's secret with which managers encrypt the cluster's snapshot.
const BackupKeyPath = "/run/secrets/cluster-key"

// backupFailures describes the exit codes of the backup job's script.
var backupFailures = map[int]string{
	20: "restic cannot access the repository: if its credentials have changed, run netctl backup schedule again",
	21: "the backup lacks the current data of some volumes: netctl service logs shoal-backup lists them",
	22: "restic check has found errors in the repository, so backups may not be restorable: run restic check " +
		"on your computer, and follow its advice",
	23: "the repository is full: raise its limit, or remove backups with restic forget --prune",
}

// BackupKey returns the ID of the secret at BackupKeyPath, or "" for a job of release 6.
func BackupKey(job *swarm.TaskSpec) string {
	if job.ContainerSpec != nil {
		for _, ref := range job.ContainerSpec.Secrets {
			if ref.File != nil && ref.File.Name == BackupKeyPath {
				return ref.SecretID
			}
		}
	}
	return ""
}

// backup reports the data that the job for off-site backups does not upload. Late standby copies and failed runs have
// their own problems.
func (c *serviceCheck) backup() {
	switch labels.Value(c.s.Spec.Labels, labels.Backup) {
	case "":
		return
	case labels.BackupPaused:
		c.Problems = nil // nodes reject the tasks
		c.add("/paused", Problem{Code: problem.BackupPaused, Since: c.s.UpdatedAt}, nil)
		return
	}
	c.ReadsNodes = true
	for i, p := range c.Problems {
		if t := c.view.Task(p.TaskID); t != nil && t.Status.ContainerStatus != nil {
			if why := backupFailures[t.Status.ContainerStatus.ExitCode]; why != "" {
				c.Problems[i].Reason = why
			}
		}
	}
	if BackupKey(&c.s.Spec.TaskTemplate) == "" {
		c.add("/password", Problem{Code: problem.BackupSharesPassword, Since: c.s.CreatedAt}, nil)
	}
	var omitted []string
	for _, s := range c.view.Services() {
		if s.ID != c.s.ID && !declinesCopies(s) {
			for _, name := range omittedData(c.view, s) {
				omitted = append(omitted, name+" of "+s.Spec.Name)
			}
		}
	}
	c.addGaps("/missed", Problem{Code: problem.BackupIncomplete}, append(Unreachable(c.view, c.s), c.missedRuns()...))
	c.addGaps("/omitted", Problem{Code: problem.BackupOmits}, omitted)
}

func declinesCopies(s *api.Service) bool {
	interval, err := labels.ParseStandby(labels.Value(s.Spec.Labels, labels.Standby))
	return err == nil && interval == 0
}

// uploadSource is a volume that the backup job uploads from a node since an object was created.
type uploadSource struct {
	volume, nodeID string
	meta           swarm.Meta
}

func uploadSources(v View) (sources []uploadSource) {
	for _, s := range v.Services() {
		for _, b := range v.BindingsByService(s.Spec.Name) {
			if standby := localvolumes.CurrentStandby(v, b.Volume, b.NodeID); standby != nil {
				sources = append(sources, uploadSource{b.Volume, standby.To, standby.Meta})
			} else if b.Live {
				sources = append(sources, uploadSource{b.Volume, b.NodeID, b.Meta})
			}
		}
	}
	return sources
}

// Unreachable describes the data that no task of the backup job can upload now. A global job succeeds without the nodes
// that are unavailable.
func Unreachable(v View, job *api.Service) (gaps []string) {
	if !slices.ContainsFunc(v.Nodes(), func(n *api.Node) bool {
		return n.Spec.Role == swarm.NodeRoleManager && orchestrate.Eligible(job, n)
	}) {
		gaps = append(gaps, "the cluster's state (no manager can run the job)")
	}
	for _, source := range uploadSources(v) {
		if n := v.Node(source.nodeID); n == nil || !orchestrate.Eligible(job, n) {
			gaps = append(gaps, source.volume+" (the node that uploads it cannot run the job)")
		}
	}
	return gaps
}

// missedRuns describes the volumes whose node was unavailable during the last run, and has returned since.
func (c *serviceCheck) missedRuns() (gaps []string) {
	run := c.s.LastRun()
	if run == nil || run.Result != api.RunComplete {
		return nil
	}
	for _, source := range uploadSources(c.view) {
		n := c.view.Node(source.nodeID)
		if n == nil || !orchestrate.Eligible(c.s, n) || source.meta.CreatedAt.After(run.StartedAt) {
			continue
		}
		if !slices.ContainsFunc(c.tasks, func(t *api.Task) bool {
			return t.NodeID == n.ID && t.Status.State == swarm.TaskStateComplete && t.JobIteration != nil &&
				t.JobIteration.Index == run.Iteration
		}) {
			gaps = append(gaps, fmt.Sprintf("%s (node %s missed the last run)", source.volume, n.Description.Hostname))
		}
	}
	return gaps
}

// omittedData returns the volumes and paths of a service that the job does not upload, except for labels.Exclude.
func omittedData(v View, s *api.Service) (names []string) {
	for _, b := range v.BindingsByService(s.Spec.Name) {
		if localvolumes.CurrentStandby(v, b.Volume, b.NodeID) == nil && localvolumes.ExcludedBy(v, b) == "" {
			names = append(names, b.Volume)
		}
	}
	if s.Spec.TaskTemplate.ContainerSpec == nil {
		return names
	}
	for _, m := range s.Spec.TaskTemplate.ContainerSpec.Mounts {
		if m.ReadOnly || slices.Contains(labels.Targets(s.Spec.Labels, labels.Exclude), path.Clean(m.Target)) {
			continue
		}
		if name := unboundData(v, s, m); name != "" {
			names = append(names, name)
		}
	}
	return names
}

// unboundData returns the name of a mount's data if it is persistent and cannot have a standby copy, or "".
func unboundData(v View, s *api.Service, m mount.Mount) string {
	alone := &swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Mounts: []mount.Mount{m}}}
	switch {
	case len(api.HostPaths(alone)) > 0:
		return path.Clean(m.Source)
	case m.Type != mount.TypeVolume && m.Type != mount.TypeCluster, isTmpfsVolume(m):
		return ""
	case api.IsAnonymous(m):
		return "the anonymous volume at " + m.Target
	case len(api.LocalVolumeMounts(alone)) == 0, !orchestrate.Stays(v, s), s.IsJob() && len(v.Standbys(m.Source)) == 0,
		slices.ContainsFunc(v.Nodes(), func(n *api.Node) bool { return n.HasSharedVolume(m.Source) }):
		return m.Source
	}
	return ""
}

func isTmpfsVolume(m mount.Mount) bool {
	o := m.VolumeOptions
	return o != nil && o.DriverConfig != nil && o.DriverConfig.Options["type"] == "tmpfs"
}

// Unprotected describes the omissions of a backup that are not problems: the data that labels exclude, and the volumes
// that only standalone containers can be using.
func Unprotected(v View) (names []string) {
	for _, s := range v.Services() {
		data := labels.Targets(s.Spec.Labels, labels.Exclude)
		if declinesCopies(s) {
			data = append(data, omittedData(v, s)...)
		}
		for _, name := range data {
			names = append(names, name+" of "+s.Spec.Name)
		}
	}
	for _, n := range v.Nodes() {
		if n.Volumes == nil || orchestrate.Down(n) {
			continue
		}
		for _, volume := range slices.Concat(n.Volumes.Local, n.Volumes.Shared) {
			if len(localvolumes.ServicesUsing(v, volume, n.ID)) == 0 &&
				localvolumes.CurrentStandby(v, volume, n.ID) == nil {
				names = append(names, volume+" on "+n.Description.Hostname)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (c *serviceCheck) addGaps(key string, p Problem, gaps []string) {
	slices.Sort(gaps)
	if gaps = slices.Compact(gaps); len(gaps) > namedGaps {
		gaps = append(gaps[:namedGaps], fmt.Sprintf("and %d more", len(gaps)-namedGaps))
	}
	if p.Reason = strings.Join(gaps, ", "); p.Reason != "" {
		c.add(key, p, nil)
	}
}
