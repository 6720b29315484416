package names

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
)

var write = flag.Bool("write-names", false, "add new names to testdata/names.json")

const namesFile = "testdata/names.json"

// shape is what JSON a struct becomes: the kind of each value by its name.
type shape map[string]string

func (s shape) holds(other shape) bool {
	for name, kind := range other {
		if s[name] != kind {
			return false
		}
	}
	return true
}

// loadModule checks the types of the module once for all tests.
var loadModule = sync.OnceValues(func() (*Module, error) { return LoadTypes("../../..") })

// shapes are the module's own structs that are written or read as JSON: in the log, in
// snapshots, between nodes, on disk and in what is shown. Those of bench are nobody's
// promise.
func shapes(t *testing.T) map[string]shape {
	t.Helper()
	m, err := loadModule()
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]shape{}
	for _, found := range Marshalled(m) {
		fields := FieldsOf(found)
		if strings.HasPrefix(NameOf(found), "bench/") || strings.HasPrefix(NameOf(found), "test/") ||
			len(fields) == 0 {
			continue
		}
		s := shape{}
		for _, f := range fields {
			s[f.JSON] = f.Kind
		}
		all[NameOf(found)] = s
	}
	return all
}

// TestNamesStay: nodes of other versions, files on disk and people's scripts know these
// names. Code may be renamed freely, they may not.
func TestNamesStay(t *testing.T) {
	raw, err := os.ReadFile(namesFile)
	if err != nil {
		t.Fatal(err)
	}
	promised := map[string]shape{}
	if err := json.Unmarshal(raw, &promised); err != nil {
		t.Fatal(err)
	}
	now := shapes(t)
	if len(now) < 80 {
		t.Fatalf("only %d types were found", len(now))
	}
	if *write || *writeReleased {
		maps.Copy(promised, now)
		if raw, err = json.MarshalIndent(promised, "", "\t"); err == nil {
			err = os.WriteFile(namesFile, append(raw, '\n'), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, complaint := range broken(promised, now) {
		t.Error(complaint)
	}
}

// broken says which promised names are gone. A type that only has another name in Go is known by its fields.
func broken(promised, now map[string]shape) (complaints []string) {
	for _, name := range slices.Sorted(maps.Keys(promised)) {
		want := promised[name]
		if now[name].holds(want) {
			continue
		}
		if _, there := now[name]; !there &&
			slices.ContainsFunc(slices.Collect(maps.Values(now)), func(s shape) bool { return s.holds(want) }) {
			continue
		}
		for field, kind := range want {
			if now[name][field] != kind {
				complaints = append(complaints, fmt.Sprintf(
					"%s has no %q (%s) in JSON any more, but other versions and files on disk do: keep the old name "+
						"in the field's tag; if it must go, read both until no supported version writes it, and "+
						"strike it from %s",
					name,
					field,
					kind,
					namesFile,
				))
			}
		}
	}
	return complaints
}

func TestBroken(t *testing.T) {
	promised := map[string]shape{"a.T": {"ID": "string", "N": "number"}}
	tests := []struct {
		name string
		now  map[string]shape
		want string // "" for none
	}{
		{"the same", promised, ""},
		{"the type has another name in Go", map[string]shape{"b.U": {"ID": "string", "N": "number"}}, ""},
		{"a field has another name", map[string]shape{"a.T": {"Id": "string", "N": "number"}},
			`a.T has no "ID" (string) in JSON any more`},
		{"a field is of another kind", map[string]shape{"a.T": {"ID": "string", "N": "string"}},
			`a.T has no "N" (number)`},
		{"the type is gone", map[string]shape{}, `a.T has no`},
	}
	for _, tt := range tests {
		got := strings.Join(broken(promised, tt.now), "\n")
		if tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s", tt.name, got)
		}
	}
}
