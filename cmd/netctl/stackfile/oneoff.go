package stackfile

import (
	"cmp"
	"crypto/rand"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"shoal/cmd/netctl/mountplan"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/template"
)

// OneOff derives a job for a single command from a service. A deployment neither creates nor updates that service.
type OneOff struct {
	// Service is the name in the Compose files.
	Service string
	// Edit changes the service before it is translated.
	Edit func(*types.ServiceConfig)
	// Volumes are further mounts in the short syntax.
	Volumes []string
	// Job is set by Deploy. The caller creates the job when the service's dependencies are ready.
	Job client.ServiceCreateOptions
}

// oneOffLabels are the labels that a one-off job inherits. Other labels could make it a backend of a proxy, or
// give it the service's addresses.
var oneOffLabels = []string{
	api.LabelStack, convert.LabelImage, labels.Project, labels.ProjectMounts, labels.AllowFrom, labels.AllowTo,
	labels.AllowMode, labels.Devices, labels.Socket, labels.Remote, labels.ConfirmLoss, labels.Outbound,
}

// isOneOff reports whether a service, named as in the swarm, is replaced with a one-off job.
func (s *Stack) isOneOff(service string) bool {
	return s.oneOff != nil && service == s.nameOf(ServiceName(s.oneOff.Service), "")
}

// keepReplicas keeps a one-off command from scaling its dependencies back to the numbers in the files.
func (s *Stack) keepReplicas(specs map[string]swarm.ServiceSpec, running []swarm.Service) {
	if s.oneOff == nil {
		return
	}
	for _, r := range running {
		key := s.namespace().Descope(r.Spec.Name)
		if spec := specs[key]; spec.Mode.Replicated != nil && r.Spec.Mode.Replicated != nil && !isScaledToZero(r.Spec) {
			spec.Mode = r.Spec.Mode
			specs[key] = spec
		}
	}
}

// edit applies the options to the project.
func (o *OneOff) edit(p *types.Project) error {
	service := p.Services[o.Service]
	for _, text := range o.Volumes {
		v, err := oneOffVolume(p, text)
		if err != nil {
			return finalf("--volume %s: %v", text, err)
		}
		service.Volumes = append(slices.DeleteFunc(service.Volumes, func(other types.ServiceVolumeConfig) bool {
			return other.Target == v.Target
		}), v)
	}
	o.Edit(&service)
	p.Services[o.Service] = service
	return nil
}

// oneOffVolume parses a mount. A volume that the project does not declare keeps its name. As in a Compose file, an
// absolute path belongs to the nodes, unless it is in the working directory, as $PWD/data is.
func oneOffVolume(p *types.Project, text string) (types.ServiceVolumeConfig, error) {
	v, err := format.ParseVolume(text)
	if err != nil || v.Source == "" {
		return v, err
	}
	if v.Type == types.VolumeTypeVolume {
		if _, declared := p.Volumes[v.Source]; !declared {
			volumes := types.Volumes{v.Source: {Name: v.Source, External: true}}
			maps.Copy(volumes, p.Volumes)
			p.Volumes = volumes
		}
		return v, nil
	}
	dir, err := os.Getwd()
	if err != nil {
		return v, err
	}
	relative := projectPath(dir, v.Source)
	if _, inside := mountplan.Inside(".", relative); strings.HasPrefix(v.Source, "/") && !inside {
		return v, nil
	}
	if !v.ReadOnly || strings.HasPrefix(v.Source, "~") {
		return v, errors.New("the command runs on a node, so it can only read a copy of local files: mount a " +
			"relative path with :ro, and save results through standard output or in a named volume")
	}
	v.Source = filepath.Join(dir, relative)
	v.Extensions = types.Extensions{relativeKey: projectPath(p.WorkingDir, v.Source)}
	return v, nil
}

// job returns the one-off job for a service's specification. The job receives no traffic, and is never repeated.
func (o *OneOff) job(service swarm.ServiceSpec) swarm.ServiceSpec {
	const nameMax, suffixLength = 63, 8
	suffix := "-run-" + strings.ToLower(rand.Text()[:suffixLength])
	job := swarm.ServiceSpec{
		Annotations: swarm.Annotations{
			Name:   service.Name[:min(len(service.Name), nameMax-len(suffix))] + suffix,
			Labels: map[string]string{labels.OneOff: ServiceName(o.Service), labels.Ready: "started"},
		},
		TaskTemplate: service.TaskTemplate,
		Mode:         swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}},
		EndpointSpec: &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR},
	}
	for _, label := range oneOffLabels {
		if value, isSet := service.Labels[label]; isSet {
			job.Labels[label] = value
		}
	}
	task, c := &job.TaskTemplate, *service.TaskTemplate.ContainerSpec
	task.ContainerSpec = &c
	task.RestartPolicy = &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone}
	task.Networks = slices.Clone(task.Networks)
	for i := range task.Networks {
		task.Networks[i].Aliases = nil
	}
	c.Hostname = "" // it is also a DNS name
	c.Healthcheck = &container.HealthConfig{Test: []string{"NONE"}}
	c.Mounts = slices.Clone(c.Mounts)
	for i, m := range c.Mounts { // a template may contain the name of the service
		c.Mounts[i].Source = cmp.Or(template.VolumeName(&service, m.Source, 1), m.Source)
	}
	return job
}
