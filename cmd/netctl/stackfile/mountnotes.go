package stackfile

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	oldtypes "github.com/docker/cli/cli/compose/types"

	"shoal/cmd/netctl/mountplan"
	"shoal/control/api"
	"shoal/control/api/labels"
)

// plannedMount is a mount of the files, with the type and source that it is deployed with.
type plannedMount struct {
	oldtypes.ServiceVolumeConfig
	service *oldtypes.ServiceConfig
	at      mountPoint
	// relative is the mountplan.Source.Path, if the source belongs to the project.
	relative string
}

func (p *mountPlanner) mounts() (all []plannedMount) {
	relative := map[mountPoint]string{}
	for _, b := range p.binds {
		relative[mountPoint{b.service, b.target}] = b.Path
	}
	for i, s := range p.Config.Services {
		for _, v := range s.Volumes {
			at := mountPoint{p.nameOf(s.Name, ""), v.Target}
			m := plannedMount{ServiceVolumeConfig: v, service: &p.Config.Services[i], at: at, relative: relative[at]}
			if d, decided := p.decisions[m.relative]; d.Kind == mountplan.Host {
				m.Source = d.Source
			} else if decided {
				m.Type = types.VolumeTypeVolume
				m.Source, _ = d.Volume(p.name, m.relative)
			}
			all = append(all, m)
		}
	}
	return all
}

// isHostData reports whether a mount is a bind mount of application files at a path that is not a template.
func (m plannedMount) isHostData() bool {
	return m.Type == types.VolumeTypeBind && !api.IsSystemPath(path.Clean(m.Source)) &&
		!strings.Contains(m.Source, "{{")
}

func (m plannedMount) isGlobal() bool { return strings.HasPrefix(m.service.Deploy.Mode, "global") }

// describe adds a note for each decision.
func (p *mountPlanner) describe() {
	for _, s := range p.sources {
		d := p.decisions[s.Path]
		volume, subpath := d.Volume(p.name, s.Path)
		text := "stored in volume " + path.Join(volume, subpath)
		switch {
		case p.fallbacks[s.Path] != nil:
			p.Notes = append(p.Notes, fmt.Sprintf("warning: %s is not uploaded, and %s is mounted from the nodes "+
				"instead: %v", mountplan.Display(s.Path), d.Source, p.fallbacks[s.Path]))
			continue
		case d.Kind == mountplan.Host:
			text = "mounted from " + d.Source + " on the nodes, and not uploaded"
		case d.Empty:
			volume, _ = mountplan.Decision{Kind: mountplan.Data, Source: s.Path}.Volume(p.name, s.Path)
			text = fmt.Sprintf("empty until you add files and deploy again: to mount volume %s instead, set %s: data",
				volume, mountplan.Key)
		case volume == "":
			text = "uploaded"
		case d.Kind == mountplan.Files:
			text = "uploaded into volume " + path.Join(volume, subpath)
			if p.isNew(s) && s.Writable {
				text += ", which keeps its tasks on one node: add :ro to allow failover"
			}
		case s.Content <= mountplan.Empty:
		case p.isNew(s) && subpath == "" && !slices.Contains(p.cluster.Volumes, volume):
			text += fmt.Sprintf(", without the local contents: to upload them, set %s: files, or run "+
				"`tar -C %q -c . | netctl volume import %s NODE` before the first deployment",
				mountplan.Key, s.Local, volume)
		default:
			text += ", without the local contents"
		}
		p.Notes = append(p.Notes, fmt.Sprintf("%s (%s): %s", mountplan.Display(s.Path), d.Kind, text))
	}
}

func (p *mountPlanner) warn() {
	add := func(service string, warnings ...string) {
		for _, text := range warnings {
			if text != "" {
				p.Notes = append(p.Notes, "warning: service "+service+": "+text)
			}
		}
	}
	for _, m := range p.mounts() {
		add(m.at.service, p.missingSource(m), p.losableData(m), p.separatePart(m), localSocket(m))
	}
	for _, s := range p.Config.Services {
		if routesWithTraefik(s.Labels) && !routesWithTraefik(s.Deploy.Labels) {
			add(p.nameOf(s.Name, ""), "Traefik reads container labels only on its own node: move the labels to "+
				"deploy.labels, and use Traefik's swarm provider")
		}
	}
}

func routesWithTraefik(set map[string]string) bool {
	return set["traefik.enable"] != "false" &&
		slices.ContainsFunc(sorted(set), func(name string) bool { return strings.HasPrefix(name, "traefik.") })
}

func (p *mountPlanner) onAnyNode(source string, matches func(api.PathState) bool) bool {
	return slices.ContainsFunc(p.nodes, func(n api.NodePaths) bool { return matches(n.Paths[source]) })
}

func (p *mountPlanner) missingSource(m plannedMount) string {
	if !m.isHostData() || !slices.Contains(p.queried, m.Source) || len(p.nodes) == 0 ||
		slices.ContainsFunc(p.nodes, func(n api.NodePaths) bool { return n.Error != "" }) ||
		p.onAnyNode(m.Source, func(s api.PathState) bool { return s.Exists && !s.Empty }) {
		return ""
	}
	if !p.pasted {
		if content, err := mountplan.ContentOf(m.Source); err == nil && content >= mountplan.Directory {
			return m.Source + " exists on this machine, but its contents are on no node: copy it to the nodes, or " +
				"use a relative path in project mode (--project)"
		}
	}
	switch {
	case mountplan.NamedLikeFile(m.Source):
		return "the file " + m.Source + " exists on no node: copy it to the nodes"
	case !p.onAnyNode(m.Source, func(s api.PathState) bool { return s.Exists }):
		return m.Source + " exists on no node: if the service expects files there, copy them to a node"
	}
	return ""
}

// pinning matches a constraint with which users keep a task on its node.
var pinning = regexp.MustCompile(`(?i)^\s*node\.(id|hostname|labels\.[^=!]+)\s*==`)

func (p *mountPlanner) losableData(m plannedMount) string {
	deploy := m.service.Deploy
	switch {
	case m.ReadOnly, labels.Value(deploy.Labels, labels.Volume) == labels.VolumeMove:
	case !p.projectMode && m.Type == types.VolumeTypeVolume && m.Source == "":
		return m.Target + " is an anonymous volume, so every new task starts without its data: name the volume to " +
			"keep the data"
	case m.isGlobal(), slices.ContainsFunc(deploy.Placement.Constraints, pinning.MatchString):
	case m.relative != "" && m.Type == types.VolumeTypeVolume && deploy.Replicas != nil && *deploy.Replicas > 1:
		return "replicas on different nodes write to separate copies of " + mountplan.Display(m.relative) +
			": add :ro, or constrain the service to one node"
	case !p.projectMode && m.isHostData() && !mountplan.NamedLikeFile(m.Source) &&
		!p.onAnyNode(m.Source, func(s api.PathState) bool { return s.Shared }):
		return "a task that starts on another node leaves the data in " + m.Source + " behind: constrain the " +
			"service to one node, use a named volume, or add :ro"
	}
	return ""
}

// separatePart reports a directory in which the service cannot see what another service writes.
func (p *mountPlanner) separatePart(m plannedMount) string {
	for _, s := range p.sources {
		if _, inside := mountplan.Inside(m.relative, s.Path); !inside || m.relative == "" || !s.Writable {
			continue
		}
		volume, _ := p.decisions[s.Path].Volume(p.name, s.Path)
		if volume != "" && volume != m.Source && !slices.ContainsFunc(p.binds, func(b relativeBind) bool {
			return b.service == m.at.service && b.Path == s.Path
		}) {
			return fmt.Sprintf("%s does not show what other services write to %s: mount %[2]s too if the service "+
				"needs it", m.Target, mountplan.Display(s.Path))
		}
	}
	return ""
}

// localSocket assumes that a service uses the cluster's API if it mentions swarm or must run on a manager.
func localSocket(m plannedMount) string {
	s := m.service
	settings := strings.ToLower(fmt.Sprint(s.Command, sorted(s.Environment)))
	onManager := strings.Contains(fmt.Sprint(s.Deploy.Placement.Constraints), "manager")
	if m.Type != types.VolumeTypeBind || path.Base(m.Source) != "docker.sock" || strings.Contains(settings, "swarm") ||
		(onManager || strings.HasPrefix(s.Deploy.Mode, "global")) && !strings.Contains(settings, "providers.docker") {
		return ""
	}
	return m.Source + " lists only the containers of the task's own node: use the application's Swarm mode on a " +
		"manager, or run it as a global service"
}
