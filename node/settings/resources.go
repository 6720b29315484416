package settings

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// ownLabels begins the names of engine labels that the node sets itself.
const ownLabels = "shoal."

func setLabels(s *Settings, labels []string) error {
	s.Labels = map[string]string{}
	for _, label := range labels {
		key, value, found := strings.Cut(label, "=")
		if !found || key == "" {
			return fmt.Errorf("bad attribute format: %s: use key=value", label)
		}
		if strings.HasPrefix(key, ownLabels) {
			return fmt.Errorf("%s: labels that begin with %s are reserved", label, ownLabels)
		}
		if before, twice := s.Labels[key]; twice && before != value {
			return fmt.Errorf("conflict labels for %s=%s and %s=%s", key, value, key, before)
		}
		s.Labels[key] = value
	}
	return nil
}

// setGenericResources reads a list such as [gpu=UUID1, gpu=UUID2, apple=3]: resources with names, or a number of them.
func setGenericResources(s *Settings, list []string) error {
	byKind := map[string][]string{}
	for _, term := range list {
		kind, value, found := strings.Cut(term, "=")
		kind, value = strings.TrimSpace(kind), strings.TrimSpace(value)
		if !found || kind == "" || value == "" || strings.Contains(value, "=") {
			return fmt.Errorf(
				"could not parse GenericResource: incorrect term %s, missing '=' or malformed expression", term)
		}
		byKind[kind] = append(byKind[kind], value)
	}
	for _, kind := range slices.Sorted(maps.Keys(byKind)) {
		resources, err := resourcesOf(kind, byKind[kind])
		if err != nil {
			return err
		}
		s.GenericResources = append(s.GenericResources, resources...)
	}
	return nil
}

func resourcesOf(kind string, values []string) (resources []swarm.GenericResource, err error) {
	for _, value := range values {
		number, err := strconv.ParseInt(value, 10, 64)
		switch {
		case err != nil:
			resources = append(resources, swarm.GenericResource{
				NamedResourceSpec: &swarm.NamedGenericResource{Kind: kind, Value: value}})
		case len(values) > 1:
			return nil, fmt.Errorf(
				"could not parse GenericResource: mixed discrete and named resources in expression '%s=%s'", kind,
				values)
		case number < 0:
			return nil, fmt.Errorf("could not parse GenericResource: cannot ask for negative resource %s", kind)
		default:
			resources = append(resources, swarm.GenericResource{
				DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: number}})
		}
	}
	return resources, nil
}
