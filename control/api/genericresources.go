package api

import (
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// GenericKind returns the kind of a generic resource, such as GPU.
func GenericKind(r swarm.GenericResource) string {
	switch {
	case r.NamedResourceSpec != nil:
		return r.NamedResourceSpec.Kind
	case r.DiscreteResourceSpec != nil:
		return r.DiscreteResourceSpec.Kind
	}
	return ""
}

func genericValue(r swarm.GenericResource) string {
	if r.NamedResourceSpec != nil {
		return r.NamedResourceSpec.Value
	}
	return strconv.FormatInt(r.DiscreteResourceSpec.Value, 10)
}

// GenericEnvironment returns the variables that tell a task which generic resources it was given, as in Swarm:
// DOCKER_RESOURCE_GPU=gpu-1,gpu-2.
func GenericEnvironment(given []swarm.GenericResource) (env []string) {
	values := map[string][]string{}
	var kinds []string
	for _, r := range given {
		kind := GenericKind(r)
		if values[kind] == nil {
			kinds = append(kinds, kind)
		}
		values[kind] = append(values[kind], genericValue(r))
	}
	for _, kind := range kinds {
		env = append(env, "DOCKER_RESOURCE_"+strings.ToUpper(kind)+"="+strings.Join(values[kind], ","))
	}
	return env
}
