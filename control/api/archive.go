package api

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// ArchivePrefix marks a secret reference as an archive of project files. The rest of the reference's target is the path
// at which the container sees the unpacked files. If a volume is mounted at that path, the node unpacks the archive
// into the volume. Otherwise the files are read-only.
const ArchivePrefix = "/.shoal-files"

// ArchiveTarget returns the path of the project files in the container, or "" for an ordinary secret or config.
func (r FileRef) ArchiveTarget() string {
	if r.Kind != KindSecret || r.File == nil || !strings.HasPrefix(r.Path(), ArchivePrefix+"/") {
		return ""
	}
	return strings.TrimPrefix(r.Path(), ArchivePrefix)
}

// The name of a volume for a relative bind source consists of the stack, one of these parts, and the source.
const (
	DataVolumeInfix  = "_dir-"
	FilesVolumeInfix = "_files-"
)

// IsProjectVolume reports whether a volume is named like those that store the relative bind sources of a stack.
func IsProjectVolume(stack, volume string) bool {
	return strings.HasPrefix(volume, stack+DataVolumeInfix) || strings.HasPrefix(volume, stack+FilesVolumeInfix)
}

// UsesProjectVolumes reports whether a service mounts a volume that only project mode creates.
func UsesProjectVolumes(spec *swarm.ServiceSpec) bool {
	return slices.ContainsFunc(Mounts(spec), func(m mount.Mount) bool {
		noCopy := m.VolumeOptions != nil && m.VolumeOptions.NoCopy
		return noCopy && IsProjectVolume(spec.Labels[LabelStack], m.Source) || IsKeptAnonymous(spec.Name, m)
	})
}
