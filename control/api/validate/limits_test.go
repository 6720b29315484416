package validate

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// TestFieldLimits: every field that has a limit of its own exists.
func TestFieldLimits(t *testing.T) {
	known := map[string]bool{}
	for _, spec := range []any{swarm.ServiceSpec{}, swarm.NetworkSpec{}, swarm.NodeSpec{}, swarm.Spec{},
		swarm.SecretSpec{}, swarm.ConfigSpec{}} {
		fields(reflect.TypeOf(spec), "", known)
	}
	for key := range fieldLimits {
		if !known[key] {
			t.Errorf("there is no field %s", key)
		}
	}
}

// fields notes the keys of a type's fields, as checkValue makes them.
func fields(t reflect.Type, key string, known map[string]bool) {
	known[key] = true
	switch t.Kind() {
	case reflect.Pointer:
		fields(t.Elem(), key, known)
	case reflect.Slice, reflect.Map:
		fields(t.Elem(), key+"[]", known)
	case reflect.Struct:
		for i := range t.NumField() {
			if f := t.Field(i); f.IsExported() {
				fields(f.Type, t.Name()+"."+f.Name, known)
			}
		}
	}
}

func TestCheckLimits(t *testing.T) {
	service := func(edit func(*swarm.ServiceSpec)) error {
		s := &api.Service{}
		s.Spec.Name = "web"
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{}
		edit(&s.Spec)
		return Limits(s, nil)
	}
	replicas := func(s *swarm.ServiceSpec, n uint64) { s.Mode.Replicated = &swarm.ReplicatedService{Replicas: &n} }
	text := strings.Repeat("x", 60<<10)
	for _, row := range []struct {
		name, want string
		edit       func(*swarm.ServiceSpec)
	}{
		{"nothing", "", func(*swarm.ServiceSpec) {}},
		{"as many as allowed", "", func(s *swarm.ServiceSpec) { replicas(s, 20_000) }},
		{"too many",
			"Mode.Replicated.Replicas is 20001, but the maximum is 20000: split the replicas across several services",
			func(s *swarm.ServiceSpec) { replicas(s, 20_001) }},
		{
			"more than an int64",
			"Mode.Replicated.Replicas is 9223372036854775807, but the maximum is 20000: split the replicas across " +
				"several services",
			func(s *swarm.ServiceSpec) { replicas(s, 1<<63) }},
		{
			"a label",
			"TaskTemplate.ContainerSpec.Labels[\"key\"] is 2800000 bytes, but the maximum is 64 KiB: move the value " +
				"to a mounted file", func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Labels = map[string]string{"key": strings.Repeat("<", 2_800_000)}
			}},
		{
			"many labels",
			"the spec size of service web is 1229037 bytes, but the maximum is 1 MiB: move long values to " +
				"mounted files", func(s *swarm.ServiceSpec) {
				s.Labels = map[string]string{}
				for i := range 20 {
					s.Labels[fmt.Sprint(i)] = text
				}
			}},
		{
			"many large tasks",
			"the size of 5000 copies of the task template is 307430000 bytes, but the maximum is 256 MiB: use fewer " +
				"replicas, or move long values to mounted files", func(s *swarm.ServiceSpec) {
				s.TaskTemplate.ContainerSpec.Env = []string{text}
				replicas(s, 5000)
			}},
		{"a grace period", "TaskTemplate.ContainerSpec.StopGracePeriod is -1s, but the minimum is 0s",
			func(s *swarm.ServiceSpec) {
				d := -time.Second
				s.TaskTemplate.ContainerSpec.StopGracePeriod = &d
			}},
		{"a zero byte", "TaskTemplate.ContainerSpec.Env[0] must not contain a NUL byte",
			func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{"A=\x00"} }},
	} {
		got := ""
		if err := service(row.edit); err != nil {
			got = err.Error()
		}
		if got != row.want {
			t.Errorf("%s:\n got %s\nwant %s", row.name, got, row.want)
		}
	}
}
