package ui

import (
	"context"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/image"
	"github.com/docker/docker/api/types/mount"
	"github.com/docker/docker/api/types/swarm"

	"shoal/control/api"
)

// users lists what needs a volume, an image or a network.
type users struct {
	Services []string `json:",omitempty"`
	// Rollbacks are the services whose previous specification needs the object.
	Rollbacks []string `json:",omitempty"`
	// Containers are standalone containers, including stopped ones.
	Containers []string `json:",omitempty"`
}

func (u *users) none() bool { return len(u.Services)+len(u.Rollbacks)+len(u.Containers) == 0 }

// insert adds a name to a sorted set.
func insert(names []string, name string) []string {
	if at, found := slices.BinarySearch(names, name); !found {
		return slices.Insert(names, at, name)
	}
	return names
}

// addServices adds the services whose current or previous specification needs the object.
func (u *users) addServices(services []swarm.Service, needs func(*swarm.ServiceSpec) bool) {
	for i := range services {
		switch s := &services[i]; {
		case needs(&s.Spec):
			u.Services = insert(u.Services, s.Spec.Name)
		case s.PreviousSpec != nil && needs(s.PreviousSpec):
			u.Rollbacks = insert(u.Rollbacks, s.Spec.Name)
		}
	}
}

// addContainer adds a standalone container, or the service of a task's container. Call addServices first.
func (u *users) addContainer(c *container.Summary) {
	if service := c.Labels["com.docker.swarm.service.name"]; service == "" {
		u.Containers = insert(u.Containers, containerName(c))
	} else if !slices.Contains(u.Rollbacks, service) {
		u.Services = insert(u.Services, service)
	}
}

// containerName returns a name such as web.1 for the container of a task.
func containerName(c *container.Summary) string {
	if len(c.Names) == 0 {
		return c.ID
	}
	return strings.TrimSuffix(strings.TrimPrefix(c.Names[0], "/"), "."+c.Labels["com.docker.swarm.task.id"])
}

// allContainers includes stopped containers, which also keep their images and volumes.
func (n clusterNode) allContainers(ctx context.Context) (all []*container.Summary, err error) {
	err = n.get(ctx, "/containers/json", url.Values{"all": {"1"}}, &all)
	return all, err
}

// swarmServices returns no services unless the daemon is a manager.
func (d daemon) swarmServices(ctx context.Context) (services []swarm.Service, host hostInfo, err error) {
	if err = d.list(ctx, "/info", nil, &host); err == nil && host.isManager() {
		err = d.list(ctx, "/services", nil, &services)
	}
	return services, host, err
}

// mountsVolume reports whether a task of the service can mount the volume.
func mountsVolume(spec *swarm.ServiceSpec, volume string) bool {
	c := spec.TaskTemplate.ContainerSpec
	return c != nil && slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
		return m.Type == mount.TypeVolume && (m.Source == volume || fitsTemplate(m.Source, spec.Name, volume))
	})
}

var templateAction = regexp.MustCompile(`\{\{.*?\}\}`)

// fitsTemplate reports whether a template such as data-{{.Task.Slot}} can result in the volume's name, for any slot and
// node. In case of doubt it reports true, which protects the volume.
func fitsTemplate(source, service, volume string) bool {
	if !strings.Contains(source, "{{") || strings.Contains(volume, api.OldCopyMark) {
		return false
	}
	known := map[string]string{
		".Service.Name": regexp.QuoteMeta(service), ".Task.Slot": `\w+`,
		".Task.Name": regexp.QuoteMeta(service) + `\..+`,
	}
	pattern, actions := "^", templateAction.FindAllString(source, -1)
	for i, text := range templateAction.Split(source, -1) {
		pattern += regexp.QuoteMeta(strings.TrimSpace(text))
		if i == len(actions) {
			break
		}
		value, simple := known[strings.Trim(actions[i], "{}- ")]
		if !simple { // it may be a condition, which omits the text that follows
			return regexp.MustCompile(pattern).MatchString(volume)
		}
		pattern += value
	}
	return regexp.MustCompile(pattern + "$").MatchString(volume)
}

// imageKeys maps the image references of the services to the names that imageNames returns.
func imageKeys(services []swarm.Service) map[*swarm.ServiceSpec]string {
	keys := map[*swarm.ServiceSpec]string{}
	for i := range services {
		for _, spec := range []*swarm.ServiceSpec{&services[i].Spec, services[i].PreviousSpec} {
			if spec == nil || spec.TaskTemplate.ContainerSpec == nil {
				continue
			}
			switch ref, _ := reference.ParseAnyReference(spec.TaskTemplate.ContainerSpec.Image); ref := ref.(type) {
			case reference.Digested:
				keys[spec] = ref.Digest().String()
			case reference.Named:
				keys[spec] = reference.FamiliarString(reference.TagNameOnly(ref))
			}
		}
	}
	return keys
}

// imageNames returns the ID, the tags and the digests of an image.
func imageNames(i *image.Summary) []string {
	names := append([]string{i.ID}, i.RepoTags...)
	for _, pinned := range i.RepoDigests {
		_, digest, _ := strings.Cut(pinned, "@")
		names = append(names, digest)
	}
	return names
}
