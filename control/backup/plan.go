package backup

import (
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/orchestrate"
	"shoal/control/orchestrate/localvolumes"
	"shoal/control/overview"
	"shoal/control/store"
)

// JobName is the name of the service that uploads the backups.
const JobName = "shoal-backup"

// PlanRequest lists the repository's uploads, newest first. Only a restore needs them.
type PlanRequest struct {
	Uploads []Upload
}

// Plan contains the managers' decisions for the commands of netctl backup.
type Plan struct {
	ClusterID string
	// Unsupported says why the cluster cannot run the job, or is empty.
	Unsupported string
	// Job is the value of the job's label labels.Backup, or empty without a job.
	Job string
	// Settling is set while a restored cluster has not declared its lost nodes down.
	// NodesDown is set if a node is down.
	Settling, NodesDown bool
	// Copies contains a volume of each group that needs a round before an upload.
	Copies []NodeVolume
	Lost   []LostVolume
	// Images lists the images of a restored cluster that no node has started yet.
	Images []Image
	// Warnings describes the job's problems, and Unprotected is the result of overview.Unprotected.
	Warnings, Unprotected []string
}

// NodeVolume is the volume of one node.
type NodeVolume struct {
	Volume, NodeID, Hostname string
}

// LostVolume says how to restore a bound volume.
type LostVolume struct {
	NodeVolume
	// Needed is set if a service uses the volume. HasStandby is set if a failover can replace it.
	Needed, HasStandby bool
	// Upload is nil if the volume has no backup. Otherwise, either Target or Error is set.
	Upload *Upload
	Target NodeVolume
	// Rejection says why the tasks cannot run on the target.
	Rejection, Error string
}

// Image is the image of a service. Auth contains the credentials of its registry.
type Image struct {
	Service, Name, Ref, Auth string
}

// Paused reports whether the cluster was restored, and has not resumed its backups.
func (p Plan) Paused() bool { return p.Job == labels.BackupPaused }

// NewPlan plans a backup and a restore.
func NewPlan(now time.Time, v *store.View, r PlanRequest) Plan {
	p := Plan{ClusterID: v.Cluster().ID, NodesDown: slices.ContainsFunc(v.Nodes(), orchestrate.Down),
		Unprotected: overview.Unprotected(v)}
	if err := validate.LabelVersions(map[string]string{labels.Backup: labels.On}, v.Cluster(), v.Nodes); err != nil {
		p.Unsupported = err.Error()
	}
	if job := v.ServiceByName(JobName); job != nil {
		p.Job = labels.Value(job.Spec.Labels, labels.Backup)
		for _, problem := range overview.OfService(now, v, job, v.TasksByService(job.ID)).Problems {
			warning := problem.Title
			if problem.Reason != "" {
				warning += ": " + problem.Reason
			}
			p.Warnings = append(p.Warnings, warning)
		}
	}
	for _, b := range localvolumes.RequestedCopies(v) {
		p.Copies = append(p.Copies, NodeVolume{b.Volume, b.NodeID, b.Hostname})
	}
	for _, b := range LostVolumes(v) {
		p.Lost = append(p.Lost, planRestore(v, b, r.Uploads))
	}
	if p.Paused() {
		p.Settling, p.Images = HasSavedNodes(v), unstartedImages(v)
	}
	return p
}

func planRestore(v *store.View, b *api.VolumeBinding, uploads []Upload) LostVolume {
	standby := localvolumes.NewestStandby(v, b.Volume, b.NodeID)
	lost := LostVolume{NodeVolume: NodeVolume{b.Volume, b.NodeID, b.Hostname},
		Needed: len(localvolumes.ServicesUsing(v, b.Volume, b.NodeID)) > 0,
		// The standby copy of a live volume is from before its label was set.
		HasStandby: !b.Live && standby != nil && !orchestrate.Down(v.Node(standby.To))}
	u, found := FindUpload(v, uploads, b)
	if !found {
		return lost
	}
	lost.Upload = &u
	if n, rejection, err := RestoreTarget(v, b, u); err != nil {
		lost.Error = err.Error()
	} else {
		lost.Target, lost.Rejection = NodeVolume{b.Volume, n.ID, n.Description.Hostname}, rejection
	}
	return lost
}

func unstartedImages(v *store.View) (images []Image) {
	for _, s := range v.Services() {
		container := s.Spec.TaskTemplate.ContainerSpec
		if container == nil || container.Image == api.UIImage || slices.ContainsFunc(v.TasksByService(s.ID),
			func(t *api.Task) bool { return !t.StartedAt.IsZero() && !orchestrate.Down(v.Node(t.NodeID)) }) {
			continue
		}
		image := Image{Service: s.Spec.Name, Name: container.Image,
			Ref: s.ImageDigests.Ref(container.Image, api.AnyArchitecture)}
		if auth := store.Get[*api.RegistryAuth](v, s.RegistryAuth); auth != nil {
			image.Auth = auth.Auth
		}
		images = append(images, image)
	}
	return images
}

// Missing describes the data that no node uploads, although the labels request it. A manager's task fails for it.
func Missing(v *store.View, job *api.Service) []string {
	missing := overview.Unreachable(v, job)
	for _, b := range localvolumes.RequestedCopies(v) {
		if localvolumes.CurrentStandby(v, b.Volume, b.NodeID) == nil {
			missing = append(missing, fmt.Sprintf("%s of node %s (it has no standby copy)", b.Volume, b.Hostname))
		}
	}
	return missing
}

// Outdated returns why a standby copy is not current, or "".
func Outdated(now time.Time, s *api.VolumeStandby, r api.StandbyReport) string {
	switch {
	case r.Failure != "":
		return "the last round has failed: " + r.Error
	case now.Sub(r.Time) > overview.LateAfter(s):
		return "no round has completed since " + r.Time.UTC().Format(time.RFC3339)
	}
	return ""
}
