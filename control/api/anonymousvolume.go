package api

import (
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// The managers give names to the anonymous volumes of a project, so that these volumes are bound, moved and copied like
// any other. A name has the form SERVICE_anon-DIRECTORY-HASH-GENERATION.SLOT, and is a stored format.
const (
	slotSuffix   = ".{{.Task.Slot}}"
	globalSuffix = ".global"
	// labelImageVolume marks a mount that only the image's VOLUME instruction declares.
	labelImageVolume = "netctl.image-volume"
)

var notInVolumeName = regexp.MustCompile(`\W+`)

func anonymousPrefix(service, target string) string {
	target = path.Clean(target)
	return fmt.Sprintf("%s_anon-%.32s-%.4x-", service, notInVolumeName.ReplaceAllString(path.Base(target), ""),
		sha256.Sum256([]byte(target)))
}

// IsAnonymous reports whether a mount creates a new volume for each task.
func IsAnonymous(m mount.Mount) bool { return m.Type == mount.TypeVolume && m.Source == "" }

// IsKeptAnonymous reports whether a mount of a service is an anonymous volume that the managers have named.
func IsKeptAnonymous(service string, m mount.Mount) bool {
	return (strings.HasSuffix(m.Source, slotSuffix) || strings.HasSuffix(m.Source, globalSuffix)) &&
		strings.HasPrefix(m.Source, anonymousPrefix(service, m.Target))
}

// IsImageVolume reports whether the managers have added a mount for the image's VOLUME instruction.
func IsImageVolume(m mount.Mount) bool {
	return m.VolumeOptions != nil && m.VolumeOptions.Labels[labelImageVolume] != ""
}

// Mounts returns the mounts of a spec, which may be nil.
func Mounts(spec *swarm.ServiceSpec) []mount.Mount {
	if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
		return nil
	}
	return spec.TaskTemplate.ContainerSpec.Mounts
}

// WithoutAnonymousNames returns a spec as its Compose file describes it. It does not change the argument.
func WithoutAnonymousNames(spec swarm.ServiceSpec) swarm.ServiceSpec {
	if !slices.ContainsFunc(Mounts(&spec), func(m mount.Mount) bool { return IsKeptAnonymous(spec.Name, m) }) {
		return spec
	}
	c := *spec.TaskTemplate.ContainerSpec
	c.Mounts = nil
	for _, m := range Mounts(&spec) {
		if IsKeptAnonymous(spec.Name, m) {
			if IsImageVolume(m) {
				continue
			}
			m.Source = ""
		}
		c.Mounts = append(c.Mounts, m)
	}
	spec.TaskTemplate.ContainerSpec = &c
	return spec
}

// InheritAnonymous gives next the anonymous volumes of old. An image's volume stays even if the new image no longer
// declares it, unless next mounts something else there.
func InheritAnonymous(next, old *swarm.ServiceSpec) {
	c, hasKept := next.TaskTemplate.ContainerSpec, false
	for _, kept := range Mounts(old) {
		if !IsKeptAnonymous(old.Name, kept) {
			continue
		}
		hasKept = true
		if i := mountIndex(c, kept.Target); i >= 0 && IsAnonymous(c.Mounts[i]) {
			c.Mounts[i].Source = kept.Source
		} else if IsImageVolume(kept) && !isMountPoint(c, kept.Target) {
			c.Mounts = append(c.Mounts, kept)
		}
	}
	if hasKept { // docker service update sorts the mounts by their sources, and another order would replace the tasks
		before := old.TaskTemplate.ContainerSpec
		slices.SortStableFunc(c.Mounts, func(a, b mount.Mount) int {
			return mountIndex(before, a.Target) - mountIndex(before, b.Target)
		})
	}
}

func mountIndex(c *swarm.ContainerSpec, target string) int {
	return slices.IndexFunc(c.Mounts, func(m mount.Mount) bool { return path.Clean(m.Target) == path.Clean(target) })
}

func isMountPoint(c *swarm.ContainerSpec, target string) bool {
	return mountIndex(c, target) >= 0 ||
		slices.ContainsFunc(FileRefs(c), func(ref FileRef) bool { return ref.ArchiveTarget() == path.Clean(target) })
}

// NameAnonymous names the remaining anonymous volumes of a service, and those that its image declares. It selects the
// newest generation among the existing names, or the next generation if renew is set.
func (s *Service) NameAnonymous(declared []string, existing func() []string, renew bool) {
	c := s.Spec.TaskTemplate.ContainerSpec
	for _, target := range declared {
		// A volume for /tmp or /run would tie a stateless service to one node.
		target = path.Clean(target)
		if path.IsAbs(target) && !IsSystemPath(target) && !strings.Contains(target, "{{") && !isMountPoint(c, target) {
			c.Mounts = append(c.Mounts, mount.Mount{Type: mount.TypeVolume, Target: target,
				VolumeOptions: &mount.VolumeOptions{Labels: map[string]string{labelImageVolume: "true"}}})
		}
	}
	suffix := slotSuffix
	if s.PerNode() {
		suffix = globalSuffix
	}
	for i, m := range c.Mounts {
		if !IsAnonymous(m) {
			continue
		}
		prefix := anonymousPrefix(s.Spec.Name, m.Target)
		generation := newestGeneration(prefix, existing())
		if renew || generation == 0 {
			generation++
		}
		c.Mounts[i].Source = prefix + strconv.Itoa(generation) + suffix
	}
}

func newestGeneration(prefix string, names []string) (newest int) {
	for _, name := range names {
		if rest, found := strings.CutPrefix(name, prefix); found {
			number, _, _ := strings.Cut(rest, ".")
			if generation, err := strconv.Atoi(number); err == nil {
				newest = max(newest, generation)
			}
		}
	}
	return newest
}
