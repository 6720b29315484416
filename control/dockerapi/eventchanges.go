package dockerapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// This file describes the difference between two specifications as event attributes. An attribute contains a value
// only where the code below selects it. Every other field appears only by its name, because it may contain a secret.

// Limits of one attribute. The lengths are in characters.
const (
	eventNamesMax      = 10
	eventNameLengthMax = 64
	eventTextLengthMax = 400
)

// labelStackImage is the label in which `docker stack deploy` repeats the image of a service.
const labelStackImage = "com.docker.stack.image"

// eventText shortens a text, and removes the control characters that `docker events` would print to a terminal.
func eventText(text string, limit int) string {
	short := fmt.Sprintf("%.*s", limit, text)
	if len(short) < len(text) {
		short += "…"
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, short)
}

// eventList returns the sorted names, separated by commas.
func eventList(names []string) string {
	var list []string
	for _, name := range slices.Sorted(slices.Values(names))[:min(len(names), eventNamesMax)] {
		list = append(list, eventText(name, eventNameLengthMax))
	}
	if more := len(names) - len(list); more > 0 {
		list = append(list, fmt.Sprintf("%d more", more))
	}
	return strings.Join(list, ",")
}

// changedKeys adds the keys that were added, changed or removed. It never adds their values.
func (a attributes) changedKeys(prefix string, old, now map[string]string) {
	keys := map[string][]string{}
	for key, value := range now {
		if was, existed := old[key]; !existed {
			keys[".added"] = append(keys[".added"], key)
		} else if was != value {
			keys[".changed"] = append(keys[".changed"], key)
		}
	}
	for key := range old {
		if _, exists := now[key]; !exists {
			keys[".removed"] = append(keys[".removed"], key)
		}
	}
	for suffix, names := range keys {
		a[prefix+suffix] = eventList(names)
	}
}

// changedFields adds the attribute "changed", which names the fields that differ between two specifications and that
// no other attribute describes.
func (a attributes) changedFields(old, now any) {
	if reflect.DeepEqual(old, now) {
		return
	}
	was, is := flattenSpec(old), flattenSpec(now)
	all := maps.Clone(was)
	maps.Copy(all, is)
	var names []string
	for path := range all {
		if !reflect.DeepEqual(was[path], is[path]) && !a.describes(path) {
			names = append(names, strings.TrimPrefix(strings.TrimPrefix(path, "TaskTemplate."), "ContainerSpec."))
		}
	}
	if len(names) > 0 {
		a["changed"] = eventList(names)
	}
}

// describedBy maps fields to the prefixes of the attributes that describe them. A field with an empty prefix is never
// named, because other attributes describe all of its relevant changes.
var describedBy = map[string]string{
	"Labels":                                          "",
	"Availability":                                    "availability.",
	"Role":                                            "role.",
	"Mode":                                            "replicas.",
	"EndpointSpec.Ports":                              "ports.",
	"TaskTemplate.ForceUpdate":                        "",
	"TaskTemplate.ContainerSpec.Image":                "image.",
	"TaskTemplate.ContainerSpec.Env":                  "env.",
	"TaskTemplate.ContainerSpec.Labels":               "",
	"TaskTemplate.ContainerSpec.Secrets":              "secrets.",
	"TaskTemplate.ContainerSpec.Configs":              "configs.",
	"TaskTemplate.Placement.Constraints":              "constraints.",
	"TaskTemplate.Placement.Platforms":                "image.", // clients derive the platforms from the image
	"TaskTemplate.Resources.Limits.NanoCPUs":          "cpulimit.",
	"TaskTemplate.Resources.Limits.MemoryBytes":       "memorylimit.",
	"TaskTemplate.Resources.Reservations.NanoCPUs":    "cpureservation.",
	"TaskTemplate.Resources.Reservations.MemoryBytes": "memoryreservation.",
}

func (a attributes) describes(path string) bool {
	prefix, listed := describedBy[path]
	for key := range a {
		if listed && strings.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

// nestedFields are the structs whose fields are compared individually. The list must contain no map, whose keys are
// user input.
var nestedFields = []string{
	"TaskTemplate", "ContainerSpec", "Resources", "Limits", "Reservations", "Placement", "EndpointSpec",
}

// flattenSpec returns the fields of a specification by their paths in the Docker API.
func flattenSpec(spec any) map[string]any {
	fields := map[string]any{}
	var add func(prefix string, object map[string]any)
	add = func(prefix string, object map[string]any) {
		for name, value := range object {
			if inner, ok := value.(map[string]any); ok && slices.Contains(nestedFields, name) {
				add(prefix+name+".", inner)
			} else if !isEmptyJSON(value) {
				fields[prefix+name] = value
			}
		}
	}
	var object map[string]any
	if raw, err := json.Marshal(spec); err == nil && json.Unmarshal(raw, &object) == nil { // stored specs are JSON
		add("", object)
	}
	return fields
}

// isEmptyJSON reports whether a value is null or an empty object. Clients add such values without changing anything.
func isEmptyJSON(value any) bool {
	object, isObject := value.(map[string]any)
	return value == nil || isObject && len(object) == 0
}

// changedService adds the differences between two specifications of a service, except for the image and the replicas.
func (a attributes) changedService(old, now *swarm.ServiceSpec) {
	for prefix, entries := range map[string]func(*swarm.ServiceSpec) map[string]string{
		"labels":          serviceLabelsOf,
		"containerlabels": func(s *swarm.ServiceSpec) map[string]string { return containerOf(s).Labels },
		"env":             variablesOf,
		"secrets":         func(s *swarm.ServiceSpec) map[string]string { return fileIDsOf(s, api.KindSecret) },
		"configs":         func(s *swarm.ServiceSpec) map[string]string { return fileIDsOf(s, api.KindConfig) },
	} {
		a.changedKeys(prefix, entries(old), entries(now))
	}
	was := publicValuesOf(old)
	for key, value := range publicValuesOf(now) {
		a.changed(key, was[key], value)
	}
	if now.TaskTemplate.ForceUpdate != old.TaskTemplate.ForceUpdate && a["rollback"] == "" {
		a["forced"] = "true"
	}
	a.changedFields(old, now)
}

func containerOf(s *swarm.ServiceSpec) *swarm.ContainerSpec {
	return cmp.Or(s.TaskTemplate.ContainerSpec, &swarm.ContainerSpec{})
}

func serviceLabelsOf(s *swarm.ServiceSpec) map[string]string {
	labels := maps.Clone(s.Labels)
	delete(labels, labelStackImage)
	return labels
}

func variablesOf(s *swarm.ServiceSpec) map[string]string {
	variables := map[string]string{}
	for _, entry := range containerOf(s).Env {
		name, _, _ := strings.Cut(entry, "=")
		variables[name] = entry
	}
	return variables
}

// fileIDsOf returns the IDs of a service's secrets or configs by name. A rotation changes the ID.
func fileIDsOf(s *swarm.ServiceSpec, kind api.Kind) map[string]string {
	ids := map[string]string{}
	for _, ref := range api.FileRefs(s.TaskTemplate.ContainerSpec) {
		if ref.Kind == kind {
			ids[ref.Name] = ref.ID
		}
	}
	return ids
}

// publicValuesOf returns the settings whose values appear in events. The value of an unset setting is "".
func publicValuesOf(s *swarm.ServiceSpec) map[string]string {
	resources := cmp.Or(s.TaskTemplate.Resources, &swarm.ResourceRequirements{})
	limits, reserved := cmp.Or(resources.Limits, &swarm.Limit{}), cmp.Or(resources.Reservations, &swarm.Resources{})
	amount := func(n int64, unit float64) string {
		if n == 0 {
			return ""
		}
		return strconv.FormatFloat(float64(n)/unit, 'f', -1, 64)
	}
	var ports []string
	for _, p := range cmp.Or(s.EndpointSpec, &swarm.EndpointSpec{}).Ports {
		port := fmt.Sprintf("%d:%d/%s", p.PublishedPort, p.TargetPort, p.Protocol)
		ports = append(ports, strings.TrimPrefix(port, "0:"))
	}
	return map[string]string{
		"cpulimit": amount(limits.NanoCPUs, 1e9), "memorylimit": amount(limits.MemoryBytes, 1),
		"cpureservation": amount(reserved.NanoCPUs, 1e9), "memoryreservation": amount(reserved.MemoryBytes, 1),
		"ports":       eventList(ports),
		"constraints": eventList(cmp.Or(s.TaskTemplate.Placement, &swarm.Placement{}).Constraints),
	}
}
