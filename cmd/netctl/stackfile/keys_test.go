package stackfile

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/types"
)

// sample is a line of testdata/keys.txt.
type sample struct {
	class, name, service, section, object string
	keys                                  []string
}

func samples(t *testing.T) (all []sample) {
	raw, err := os.ReadFile("testdata/keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(string(raw), "\n") {
		if line == "" || line[0] == '#' {
			continue
		}
		s := sample{name: fmt.Sprintf("line%03d", i+1)}
		head, rest, _ := strings.Cut(strings.ReplaceAll(line, "@", s.name), " = ")
		s.class, s.keys = strings.Fields(head)[0], strings.Fields(head)[1:]
		s.service, rest, _ = strings.Cut(rest, " + ")
		s.section, s.object, _ = strings.Cut(rest, ": ")
		all = append(all, s)
	}
	return all
}

// saved writes files into a new directory. The stack shop is in compose.yml.
func saved(t *testing.T, all map[string]string) Source {
	t.Helper()
	dir := t.TempDir()
	for name, content := range all {
		name = filepath.Join(dir, name)
		err := cmp.Or(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(content), 0o600))
		if err != nil {
			t.Fatal(err)
		}
	}
	return Source{Name: "shop", Files: []string{filepath.Join(dir, "compose.yml")}}
}

// translated returns the samples as one stack, with the first or the second of each choice.
func translated(t *testing.T, all []sample, choice string) (*Stack, error) {
	parts := map[string]string{"services": "  db: {image: db, deploy: {mode: global}}\n"}
	for _, s := range all {
		if !strings.HasPrefix(s.service, "image:") {
			s.service = "image: a, " + s.service
		}
		parts["services"] += fmt.Sprintf("  %s: {%s}\n", s.name, s.service)
		if s.section != "" {
			parts[s.section] += fmt.Sprintf("  %s: %s\n", s.name, s.object)
		}
	}
	text := ""
	for section, part := range parts {
		text += section + ":\n" + regexp.MustCompile(`<(.*?)\|(.*?)>`).ReplaceAllString(part, choice)
	}
	f, err := saved(t, map[string]string{"compose.yml": text, "a.env": `K="a"`, "b.env": "K=b",
		".env": "A=a\nB=b"}).read()
	if err != nil {
		t.Fatal(err)
	}
	stack := newStack(f.Name)
	stack.Notes, stack.unsafe = f.prescan.notes, f.prescan.unsafe
	project, err := f.project(t.Context(), stack)
	if err != nil {
		return nil, err
	}
	if err := stack.translate(project); err != nil {
		return nil, err
	}
	return stack, stack.readContents()
}

func TestEachKeyIsAsClassed(t *testing.T) {
	all := slices.DeleteFunc(samples(t), func(s sample) bool {
		if s.class == "unknown" {
			if _, err := translated(t, []sample{s}, ""); err == nil || !strings.Contains(err.Error(), "not allowed") {
				t.Errorf("%s: %v", s.keys, err)
			}
		}
		return s.class == "unknown" || s.service == ""
	})
	var outcomes [2]func(name string) map[string]string
	for i, choice := range []string{"$1", "$2"} {
		stack, err := translated(t, all, choice)
		if err != nil {
			t.Fatal(err)
		}
		m := newManagers()
		m.deploy(t, stack, "never")
		outcomes[i] = func(name string) map[string]string {
			about := func(lines []string) string {
				return strings.Join(slices.DeleteFunc(slices.Clone(lines),
					func(line string) bool { return !strings.Contains(line, name) }), "\n")
			}
			sent := []any{m.services["shop_"+name]}
			for _, name := range []string{"shop_" + name, "outer" + name} {
				sent = append(sent, m.networks[name], m.secrets[name], m.configs[name])
			}
			raw, _ := json.Marshal(sent)
			notes := slices.DeleteFunc(slices.Clone(stack.Notes),
				func(n string) bool { return strings.HasPrefix(n, "skipped") || strings.HasPrefix(n, leftOut) })
			return map[string]string{"done": string(raw), "warned": about(notes),
				"refused": about(slices.Concat(stack.impossible, stack.unsafe))}
		}
	}
	for _, s := range all {
		a, b := outcomes[0](s.name), outcomes[1](s.name)
		if a[s.class] == b[s.class] || a["warned"]+a["refused"] != "" || s.class != "refused" && b["refused"] != "" {
			t.Errorf("%s %s is not %s:\n%v\n%v", s.name, s.keys, s.class, a, b)
		}
	}
}

// keysOfType adds the keys below a type of compose-go. Names that users choose, and places in lists, are left out.
func keysOfType(typ reflect.Type, path string, into map[string]bool) {
	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		keysOfType(typ.Elem(), path, into)
	case reflect.Struct:
		for field := range typ.Fields() {
			key, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
			if field.Anonymous {
				keysOfType(field.Type, path, into)
			} else if field.IsExported() && key != "-" && field.Name != "Extensions" {
				keysOfType(field.Type, path+"."+cmp.Or(key, strings.ToLower(field.Name)), into)
			}
		}
	default:
		into[path[1:]] = true
	}
}

// keysOfSchema does the same for the specification, which has keys that the types drop.
func keysOfSchema(root, node mapping, path string, into map[string]bool) {
	if ref := node.text("$ref"); ref != "" {
		node = root.at(strings.Split(ref, "/")[1:]...)
	}
	before := len(into)
	for key := range node.at("properties") {
		keysOfSchema(root, node.at("properties", key), path+"."+key, into)
	}
	below := slices.Concat(node.items("oneOf"), node.items("allOf"))
	for pattern := range node.at("patternProperties") {
		if pattern != "^x-" {
			below = append(below, node.at("patternProperties", pattern))
		}
	}
	if item, has := node["items"].(map[string]any); has {
		below = append(below, item)
	}
	for _, child := range below {
		keysOfSchema(root, child, path, into)
	}
	if len(into) == before {
		into[path[1:]] = true
	}
}

// TestEachKeyIsClassed fails when a new compose-go brings a key that testdata/keys.txt lacks.
func TestEachKeyIsClassed(t *testing.T) {
	keys, root := map[string]bool{}, mapping{}
	if err := json.Unmarshal([]byte(schema.Schema), &root); err != nil {
		t.Fatal(err)
	}
	keysOfSchema(root, root, "", keys)
	keysOfType(reflect.TypeFor[types.Project](), "", keys)
	open := sorted(keys)
	open = slices.DeleteFunc(open, func(key string) bool { // a short form, whose long form has keys
		return slices.ContainsFunc(sorted(keys), func(other string) bool { return strings.HasPrefix(other, key+".") })
	})
	for _, s := range samples(t) {
		for _, classed := range s.keys {
			covers := func(key string) bool { return key == classed || strings.HasPrefix(key, classed+".") }
			if !slices.ContainsFunc(sorted(keys), covers) {
				t.Errorf("there is no key %s", classed)
			}
			open = slices.DeleteFunc(open,
				func(key string) bool { return key == classed || s.class != "done" && covers(key) })
		}
	}
	if len(open) > 0 {
		t.Errorf("say in testdata/keys.txt what becomes of %s", open)
	}
}
