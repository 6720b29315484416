package api

import (
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func named(kind, name string) swarm.GenericResource {
	return swarm.GenericResource{NamedResourceSpec: &swarm.NamedGenericResource{Kind: kind, Value: name}}
}

func number(kind string, n int64) swarm.GenericResource {
	return swarm.GenericResource{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: kind, Value: n}}
}

func TestGenericEnvironment(t *testing.T) {
	got := GenericEnvironment([]swarm.GenericResource{named("gpu", "a"), named("gpu", "b"), number("SSD", 3)})
	if want := []string{"DOCKER_RESOURCE_GPU=a,b", "DOCKER_RESOURCE_SSD=3"}; !reflect.DeepEqual(got, want) {
		t.Errorf("%q, want %q", got, want)
	}
}
