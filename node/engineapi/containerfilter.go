package engineapi

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

// containerFilter returns what the filters of docker ps say about a container, apart from those on what its line shows.
func (a *API) containerFilter(ctx context.Context, f wire.Filters) (func(runtime.Status) bool, error) {
	if err := checkFilterValues(f); err != nil {
		return nil, err
	}
	older, newer, err := a.ageLimits(ctx, f)
	if err != nil {
		return nil, err
	}
	ancestor, err := a.ancestorMatcher(ctx, f["ancestor"])
	if err != nil {
		return nil, err
	}
	named := f.Expressions("name")
	return func(c runtime.Status) bool {
		return containerMatches(f, c) && (named(c.Name) || named("/"+c.Name)) && ancestor(c) && older(c) && newer(c)
	}, nil
}

// filterValues parses the values of the filters that do not take just any text.
var filterValues = map[string]func(string) error{
	"expose":  func(text string) error { _, err := network.ParsePortRange(text); return err },
	"publish": func(text string) error { _, err := network.ParsePortRange(text); return err },
	"exited":  func(text string) error { _, err := strconv.Atoi(text); return err },
	"status":  func(text string) error { return container.ValidateContainerState(container.ContainerState(text)) },
	"health":  func(text string) error { return container.ValidateHealthStatus(container.HealthStatus(text)) },
}

// checkFilterValues refuses values that no container can have, since a misspelt one would hide all containers.
func checkFilterValues(filters wire.Filters) error {
	for _, key := range slices.Sorted(maps.Keys(filterValues)) {
		for _, text := range filters[key] {
			if err := filterValues[key](text); err != nil {
				return api.Errorf(api.Invalid, "invalid filter '%s=%s': %v", key, text, err)
			}
		}
	}
	_, _, err := filters.Bool("is-task")
	return err
}

// ageLimits returns what the filters before and since say: a container must be older, or newer, than the one they name.
func (a *API) ageLimits(ctx context.Context, f wire.Filters) (older, newer func(runtime.Status) bool, err error) {
	limit := func(key string, sign int) (func(runtime.Status) bool, error) {
		accept := func(runtime.Status) bool { return true }
		for _, ref := range f[key] {
			other, err := a.Find(ctx, ref)
			if err != nil {
				return nil, err
			}
			before := accept
			accept = func(c runtime.Status) bool { return before(c) && c.CreatedAt.Compare(other.CreatedAt) == sign }
		}
		return accept, nil
	}
	if older, err = limit("before", -1); err == nil {
		newer, err = limit("since", 1)
	}
	return older, newer, err
}

func containerMatches(f wire.Filters, c runtime.Status) bool {
	task := c.Labels[runtime.LabelTask] != ""
	tasks, byTask, _ := f.Bool("is-task") // checkFilterValues has read it
	return f.Prefix("id", c.ID) && f.Labels("label", c.Labels) && (!byTask || tasks == task)
}

// ancestorMatcher returns what the filter ancestor accepts: containers that were made from an image by one of the
// names, and those that run the image which now has it, or one that was built on that.
func (a *API) ancestorMatcher(ctx context.Context, names []string) (func(runtime.Status) bool, error) {
	if len(names) == 0 {
		return func(runtime.Status) bool { return true }, nil
	}
	all, err := a.cfg.Runtime.Images(ctx)
	if err != nil {
		return nil, err
	}
	ids := map[string]bool{}
	for _, name := range names {
		image, err := a.cfg.Runtime.Image(ctx, name)
		switch {
		case err == nil:
			ids[image.ID] = true
			for _, other := range all {
				ids[other.ID] = ids[other.ID] || isBuiltOn(other, image)
			}
		case api.KindOf(err) != api.NotFound && api.KindOf(err) != api.Invalid:
			return nil, err
		}
	}
	return func(c runtime.Status) bool {
		return ids[c.ImageID] || anyOf(names, func(name string) bool {
			return familiar(name) == familiar(c.Image) || familiar(name) == withoutDigest(c.Image) ||
				len(name) >= shortID && strings.HasPrefix(strings.TrimPrefix(c.ImageID, "sha256:"),
					strings.TrimPrefix(name, "sha256:"))
		})
	}, nil
}

// isBuiltOn reports whether an image begins with all layers of the base.
func isBuiltOn(image, base runtime.Image) bool {
	n := len(base.Layers)
	return n > 0 && len(image.Layers) > n && slices.Equal(image.Layers[:n], base.Layers)
}

// summaryMatches checks the filters on what a container's line shows.
func summaryMatches(f wire.Filters, s container.Summary, exitCode int) bool {
	health := container.NoHealthcheck
	if s.Health != nil {
		health = s.Health.Status
	}
	if !f.Exact("health", string(health)) || !f.Exact("status", string(s.State)) {
		return false
	}
	exitedWith := func(wanted string) bool {
		code, err := strconv.Atoi(wanted)
		return err == nil && s.State == container.StateExited && code == exitCode
	}
	mounts := func(wanted string) bool {
		return slices.ContainsFunc(s.Mounts, func(m container.MountPoint) bool {
			return wanted == cmp.Or(m.Name, m.Source) || wanted == m.Destination
		})
	}
	onNetwork := func(wanted string) bool {
		for name, e := range s.NetworkSettings.Networks {
			if wanted == name || strings.HasPrefix(e.NetworkID, wanted) {
				return true
			}
		}
		return false
	}
	return f.Labels("annotation", s.HostConfig.Annotations) && anyOf(f["exited"], exitedWith) &&
		anyOf(f["volume"], mounts) && anyOf(f["network"], onNetwork) &&
		anyOf(f["publish"], func(wanted string) bool { return hasPort(s.Ports, wanted, true) }) &&
		anyOf(f["expose"], func(wanted string) bool { return hasPort(s.Ports, wanted, false) })
}

// anyOf reports whether one of the values is accepted, or there are none.
func anyOf(values []string, accept func(string) bool) bool {
	return len(values) == 0 || slices.ContainsFunc(values, accept)
}

// hasPort reports whether a container has a port of the range, such as 80, 80/udp or 8000-8080/tcp: published on the
// host, or its own.
func hasPort(ports []container.PortSummary, wanted string, published bool) bool {
	span, err := network.ParsePortRange(wanted)
	return err == nil && slices.ContainsFunc(ports, func(p container.PortSummary) bool {
		number := p.PrivatePort
		if published {
			number = p.PublicPort
		}
		return number != 0 && p.Type == string(span.Proto()) && span.Start() <= number && number <= span.End()
	})
}
