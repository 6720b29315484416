package access

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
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

// TestEveryLabelIsClassed fails when control/api gets a label that nobody has allowed or refused to deployers.
func TestEveryLabelIsClassed(t *testing.T) {
	refused := func(label string) bool {
		return strings.HasPrefix(label, labels.ScaleQuery) ||
			slices.Contains([]string{labels.Devices, labels.Socket, labels.Handover, labels.Drain,
				labels.DefaultDriver, labels.DefaultVolume, labels.HTTPNode}, label)
	}
	files, err := filepath.Glob("../api/labels/*.go")
	if err != nil {
		t.Fatal(err)
	}
	var set []string
	for _, name := range files {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(file) {
			if c, ok := n.(*ast.ValueSpec); ok && len(c.Values) == 1 {
				if text, ok := c.Values[0].(*ast.BasicLit); ok && text.Value != `"shoal."` {
					label, _ := strconv.Unquote(text.Value)
					set = append(set, label)
				}
			}
		}
	}
	if !slices.Contains(set, labels.Socket) {
		t.Fatalf("the labels of control/api/labels were not found: %v", set)
	}
	for label, want := range map[string]bool{
		"shoal.scale": false, "shoal.publish.addr.80/tcp": false, "traefik.enable": false,
		"shoal.scale.query": true, "shoal.scale.query.url": true, "shoal.later": true,
	} {
		if got := refusedLabel(map[string]string{label: "x"}, serviceLabels...) != ""; got != want {
			t.Errorf("%s is refused: %v", label, got)
		}
	}
	for _, label := range set {
		allowed := slices.Contains(serviceLabels, label) || label == labels.Rotate
		if labels.IsShoal(label) && allowed == refused(label) {
			t.Errorf("%s must be either in serviceLabels, or among those that this test knows as refused", label)
		}
	}
}
