package access

import (
	"reflect"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
)

// TestEveryFieldIsClassed fails when Docker's types get a field that nobody has allowed or refused to deployers, and
// for an entry that names no field.
func TestEveryFieldIsClassed(t *testing.T) {
	seen := map[string]bool{}
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		if isPlain(typ) {
			return
		}
		for f := range typ.Fields() {
			key := typ.String() + "." + f.Name
			seen[key] = true
			allowed := slices.Contains(allowedFields[typ.String()], f.Name)
			if allowed == (refusedFields[key] != "") {
				t.Errorf("%s must be in either allowedFields or refusedFields", key)
			}
			if allowed {
				walk(f.Type)
			}
		}
	}
	for _, spec := range []any{swarm.ServiceSpec{}, swarm.NetworkSpec{}, swarm.SecretSpec{},
		container.ExecCreateRequest{}} {
		walk(reflect.TypeOf(spec))
	}
	for typ, fields := range allowedFields {
		for _, field := range fields {
			if !seen[typ+"."+field] {
				t.Errorf("allowedFields has %s.%s, which no spec has", typ, field)
			}
		}
	}
	for key := range refusedFields {
		if !seen[key] {
			t.Errorf("refusedFields has %s, which no spec has", key)
		}
	}
	for f := range reflect.TypeFor[swarm.ConfigSpec]().Fields() { // configs are checked in the form of secrets
		if !seen["swarm.SecretSpec."+f.Name] {
			t.Errorf("swarm.ConfigSpec.%s is not checked", f.Name)
		}
	}
}

func TestUnknownFieldsAreRefused(t *testing.T) {
	type later struct {
		HostPID bool
		Marker  *struct{}
		List    []string
	}
	for want, value := range map[string]any{
		"": later{List: []string{}}, "later.HostPID": []*later{{}, {HostPID: true}},
		"later.Marker": map[string]later{"x": {Marker: &struct{}{}}},
	} {
		if got := refusedField(reflect.ValueOf(value)); got != want {
			t.Errorf("%+v: %q is refused, want %q", value, got, want)
		}
	}
}

func TestLabelsThatRequireAnAdmin(t *testing.T) {
	for kind, requiresAdmin := range map[labels.Object]map[string]bool{
		labels.Service: {
			labels.Scale: false, labels.Publish + ".80/tcp": false, "traefik.enable": false, "shoal.later": true,
			labels.ScaleQuery: true, labels.ScaleQueryURL: true, labels.ScaleQueryTarget: true, labels.Devices: true,
			labels.Socket: true, labels.Handover: true, labels.Drain: true, labels.Rotate: true,
		},
		labels.Network: {labels.AllowFrom: false, labels.AllowMode: false, labels.AllowTo: true},
		labels.Secret:  {labels.Rotate: false, labels.Scale: true},
		noLabels:       {"traefik.enable": false, labels.Scale: true},
	} {
		for label, want := range requiresAdmin {
			if got := refusedLabel(map[string]string{label: "x"}, kind) != ""; got != want {
				t.Errorf("%s on the kind %q requires an admin: %t, want %t", label, kind, got, want)
			}
		}
	}
}
