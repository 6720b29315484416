package stackfile

import (
	"cmp"
	"context"
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/compose/convert"
	"github.com/docker/cli/opts"
	"github.com/docker/docker/api/types/network"
	oldswarm "github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// This file decides whether two specifications of a service mean the same. It uses the managers' types, which have more
// fields than those of docker/cli.

// inspect returns a service, and its specification with names in place of the ids of networks. It adds those networks
// to the map, by name.
func inspect(ctx context.Context, c client.APIClient, id string, networks map[string]network.Inspect) (
	service oldswarm.Service, _ swarm.ServiceSpec, _ error) {
	service, raw, err := c.ServiceInspectWithRaw(ctx, id, oldswarm.ServiceInspectOptions{})
	var whole struct{ Spec swarm.ServiceSpec }
	if err != nil {
		return service, whole.Spec, err
	}
	if err := json.Unmarshal(raw, &whole); err != nil {
		return service, whole.Spec, fmt.Errorf("service %s: %w", service.Spec.Name, err)
	}
	for i, place := range whole.Spec.TaskTemplate.Networks {
		n, err := c.NetworkInspect(ctx, place.Target, network.InspectOptions{Scope: "swarm"})
		if err != nil {
			return service, whole.Spec, fmt.Errorf("service %s: %w", service.Spec.Name, err)
		}
		networks[n.Name], whole.Spec.TaskTemplate.Networks[i].Target = n, n.Name
	}
	return service, whole.Spec, nil
}

// tagged returns an image as the client sends it.
func tagged(image string) string {
	ref, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return image
	}
	return reference.FamiliarString(reference.TagNameOnly(ref))
}

// meaning returns a copy of a specification of either type without its defaults, and with lists in one order where the
// order has no effect. Its pointers to the larger parts are never nil.
func meaning(spec any) (s swarm.ServiceSpec, err error) {
	raw, err := json.Marshal(spec)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(raw, &s); err != nil {
		return s, err
	}
	s.Labels = withoutStackLabels(s.Labels)
	if scales(s.Labels) && s.Mode.Replicated != nil {
		s.Mode.Replicated.Replicas = nil
	}
	modeMeaning(&s.Mode)
	s.UpdateConfig, s.RollbackConfig = updateMeaning(s.UpdateConfig), updateMeaning(s.RollbackConfig)
	e := filled(&s.EndpointSpec)
	omit(&e.Mode, swarm.ResolutionModeVIP)
	for i := range e.Ports {
		omit(&e.Ports[i].Protocol, "tcp")
		omit(&e.Ports[i].PublishMode, swarm.PortConfigPublishModeIngress)
	}
	sortBy(e.Ports, func(p swarm.PortConfig) string {
		return fmt.Sprintf("%5d %5d %s %s", p.PublishedPort, p.TargetPort, p.Protocol, p.PublishMode)
	})
	taskMeaning(&s.TaskTemplate)
	return s, nil
}

// filled makes sure that a pointer is not nil, and returns it.
func filled[T any](pointer **T) *T {
	*pointer = cmp.Or(*pointer, new(T))
	return *pointer
}

// omit clears a field that has its default.
func omit[T comparable](field *T, usual T) {
	if *field == usual {
		*field = *new(T)
	}
}

func omitPointer[T comparable](field **T, usual T) {
	if *field != nil && **field == usual {
		*field = nil
	}
}

func sortBy[T any](list []T, key func(T) string) {
	slices.SortStableFunc(list, func(a, b T) int { return cmp.Compare(key(a), key(b)) })
}

// withoutStackLabels leaves out the labels that each deployment sets.
func withoutStackLabels(labels map[string]string) map[string]string {
	labels = maps.Clone(labels)
	delete(labels, convert.LabelNamespace)
	delete(labels, convert.LabelImage)
	return labels
}

func modeMeaning(m *swarm.ServiceMode) {
	if m.Replicated != nil {
		omitPointer(&m.Replicated.Replicas, 1)
	}
	if job := m.ReplicatedJob; job != nil {
		job.MaxConcurrent = cmp.Or(job.MaxConcurrent, new(uint64(1)))
		job.TotalCompletions = cmp.Or(job.TotalCompletions, job.MaxConcurrent)
	}
}

func updateMeaning(c *swarm.UpdateConfig) *swarm.UpdateConfig {
	out, usual := api.WithUpdateDefaults(c), api.WithUpdateDefaults(nil)
	omit(&out.Monitor, usual.Monitor)
	omit(&out.FailureAction, usual.FailureAction)
	omit(&out.Order, usual.Order)
	return &out
}

func taskMeaning(t *swarm.TaskSpec) {
	t.ForceUpdate = 0 // each deployment keeps it
	omit(&t.Runtime, swarm.RuntimeContainer)
	filled(&filled(&t.Resources).Limits)
	filled(&t.Resources.Reservations)
	filled(&t.LogDriver)
	restart := filled(&t.RestartPolicy)
	omit(&restart.Condition, swarm.RestartPolicyConditionAny)
	omitPointer(&restart.Delay, api.DefaultRestartDelay)
	omitPointer(&restart.MaxAttempts, 0)
	omitPointer(&restart.Window, 0)
	sortBy(t.Networks, func(n swarm.NetworkAttachmentConfig) string { return n.Target })
	for i, n := range t.Networks {
		t.Networks[i].Aliases = slices.Compact(slices.Sorted(slices.Values(n.Aliases)))
	}
	containerMeaning(filled(&t.ContainerSpec))
	if p := filled(&t.Placement); len(p.Platforms) > 1 && strings.Contains(t.ContainerSpec.Image, "@") {
		p.Platforms = nil // the client has copied them from the image
	}
}

func containerMeaning(c *swarm.ContainerSpec) {
	c.Image, c.Labels = tagged(c.Image), withoutStackLabels(c.Labels)
	omitPointer(&c.StopGracePeriod, api.DefaultStopGrace)
	omit(&c.Isolation, container.IsolationDefault)
	filled(&c.DNSConfig)
	filled(&c.Healthcheck)
	p := filled(&c.Privileges)
	omit(&filled(&p.Seccomp).Mode, swarm.SeccompModeDefault)
	omit(&filled(&p.AppArmor).Mode, swarm.AppArmorModeDefault)
	c.CapabilityAdd, c.CapabilityDrop = opts.EffectiveCapAddCapDrop(c.CapabilityAdd, c.CapabilityDrop)
	sortBy(c.Env, func(pair string) string { return strings.SplitN(pair, "=", 2)[0] })
	sortBy(c.Hosts, func(line string) string { return line[strings.IndexByte(line, ' ')+1:] })
	c.Ulimits = slices.DeleteFunc(c.Ulimits, func(u *container.Ulimit) bool { return u == nil })
	sortBy(c.Ulimits, func(u *container.Ulimit) string { return u.Name })
	mountsMeaning(c)
	for _, ref := range c.Secrets {
		f := filled(&ref.File)
		f.Name, f.UID, f.GID = strings.TrimPrefix(f.Name, "/run/secrets/"), cmp.Or(f.UID, "0"), cmp.Or(f.GID, "0")
	}
	sortBy(c.Secrets, func(ref *swarm.SecretReference) string { return ref.File.Name })
	for _, ref := range c.Configs {
		f := filled(&ref.File)
		f.Name, f.UID, f.GID = "/"+strings.TrimPrefix(f.Name, "/"), cmp.Or(f.UID, "0"), cmp.Or(f.GID, "0")
	}
	sortBy(c.Configs, func(ref *swarm.ConfigReference) string { return ref.File.Name })
}

func mountsMeaning(c *swarm.ContainerSpec) {
	for i := range c.Mounts {
		m := &c.Mounts[i]
		m.Type, m.Target = cmp.Or(m.Type, mount.TypeVolume), path.Clean(m.Target)
		if m.Type == mount.TypeCluster {
			m.ClusterOptions = nil // it has no fields
		}
		filled(&m.BindOptions)
		filled(&m.TmpfsOptions)
		omit(&filled(&filled(&m.VolumeOptions).DriverConfig).Name, "local")
	}
	sortBy(c.Mounts, func(m mount.Mount) string { return m.Target }) // nodes mount the outer ones first
}

// differences returns the fields in which two specifications mean something else, such as
// TaskTemplate.ContainerSpec.Mounts[].Source.
func differences(a, b any) (fields []string, err error) {
	values := [2]map[string][]string{{}, {}}
	for i, spec := range []any{a, b} {
		s, err := meaning(spec)
		if err != nil {
			return nil, err
		}
		flatten(reflect.ValueOf(s), "", "", values[i])
	}
	all := maps.Clone(values[0])
	maps.Copy(all, values[1])
	return slices.DeleteFunc(sorted(all), func(f string) bool { return slices.Equal(values[0][f], values[1][f]) }), nil
}

// flatten adds each value below v that is set to the list of its field. index says where in lists v stands.
func flatten(v reflect.Value, field, index string, into map[string][]string) {
	_, isText := v.Interface().(encoding.TextMarshaler)
	switch kind := v.Kind(); {
	case v.IsZero() || (kind == reflect.Map || kind == reflect.Slice) && v.Len() == 0:
	case kind == reflect.Pointer && v.Elem().Kind() == reflect.Struct && v.Elem().NumField() > 0:
		flatten(v.Elem(), field, index, into)
	case kind == reflect.Struct && !isText:
		for f, value := range v.Fields() {
			if f.Anonymous {
				flatten(value, field, index, into)
			} else {
				flatten(value, strings.TrimPrefix(field+"."+f.Name, "."), index, into)
			}
		}
	case kind == reflect.Slice && holdsStructs(v.Type()):
		for i := range v.Len() {
			flatten(v.Index(i), field+"[]", fmt.Sprint(index, " ", i), into)
		}
	default:
		text, _ := json.Marshal(v.Interface()) // it has just been read from JSON
		into[field] = append(into[field], index+" "+string(text))
	}
}

func holdsStructs(list reflect.Type) bool {
	item := list.Elem()
	return item.Kind() == reflect.Pointer ||
		item.Kind() == reflect.Struct && !item.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// scales reports whether the load of a service with these labels decides its replicas, and not its file.
func scales(set map[string]string) bool { return set[labels.Scale] != "" }
