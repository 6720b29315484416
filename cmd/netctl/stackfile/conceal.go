package stackfile

import (
	"cmp"
	"slices"
	"strings"
	"unicode"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// privateValues contains the words of the values that come from variables and env files. A preview hides them, because
// any of them can be a password. A value such as 1 or on maps to false, and is hidden only if it is a whole line.
type privateValues map[string]bool

// freeText lists the keys below which values are hidden. Other keys, such as image and ports, contain no passwords.
var freeText = []string{"environment", "command", "entrypoint", "test", "labels", "options", "driver_opts", "content"}

// add splits a value wherever the parsing of a command or escaping can change it.
func (v privateValues) add(value string) {
	for word := range strings.FieldsFuncSeq(value, func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(`"'\${};&|<>`, r)
	}) {
		v[word] = v[word] || len(value) > 2
	}
}

// recording returns a look-up that adds its results.
func (v privateValues) recording(lookup template.Mapping) template.Mapping {
	return func(name string) (string, bool) {
		value, set := lookup(name)
		if name != consts.ComposeProjectName {
			v.add(value)
		}
		return value, set
	}
}

// addInherited adds the values that reach a project without a dollar sign, such as the values of an env_file.
func (v privateValues) addInherited(p *types.Project, model mapping) error {
	for name, service := range p.Services {
		var written types.MappingWithEquals
		if err := loader.Transform(model.at("services", name)["environment"], &written); err != nil {
			return err
		}
		for key, value := range service.Environment {
			if value != nil && (written[key] == nil || p.Environment[key] == *value) {
				v.add(*value)
			}
		}
	}
	for _, config := range p.Configs {
		if config.Environment != "" {
			v.add(config.Content)
		}
	}
	return nil
}

// occurIn reports whether a line contains a value.
func (v privateValues) occurIn(line string) bool {
	for word, anywhere := range v {
		if line == word || anywhere && strings.Contains(line, word) {
			return true
		}
	}
	return false
}

// conceal hides the private values in the difference between two versions of an object.
func (s *Stack) conceal(lines []Line) ([]Line, error) {
	if s.pasted { // its user has entered the values, and Redact hides the secrets
		return lines, nil
	}
	isPrivate := func(line string) bool { return s.parserErr != nil || s.private.occurIn(line) }
	kept := map[[2]string]bool{}
	keys := map[string]bool{}
	after, afterErr := rewriteFreeText(textWithout("-", lines), func(key, line string) string {
		kept[[2]string{key, line}], keys[key] = true, true
		if isPrivate(line) {
			return "********"
		}
		return line
	})
	before, err := rewriteFreeText(textWithout("+", lines), func(key, line string) string {
		// The cluster does not store where a value came from, so a replaced value may be a previous password.
		switch replaced := !kept[[2]string{key, line}]; {
		case replaced && (len(s.private) > 0 || !keys[key] || isPrivate(line)):
			return "******** (previous)"
		case isPrivate(line):
			return "********"
		}
		return line
	})
	return linesOf(before, after), cmp.Or(err, afterErr)
}

func textWithout(op string, lines []Line) string {
	var text strings.Builder
	for _, line := range lines {
		if line.Op != op {
			text.WriteString(line.Text + "\n")
		}
	}
	return text.String()
}

// rewriteFreeText replaces each line of the values below the keys in freeText. key is the path to the value.
func rewriteFreeText(text string, replace func(key, line string) string) (string, error) {
	var root yaml.Node
	if err := yaml.Unmarshal([]byte(text), &root); err != nil || text == "" {
		return "", err
	}
	var visit func(n *yaml.Node, key string, free bool)
	visit = func(n *yaml.Node, key string, free bool) {
		lines := strings.Split(n.Value, "\n")
		for i, line := range lines {
			if free && line != "" {
				lines[i] = replace(key, line)
			}
		}
		if value := strings.Join(lines, "\n"); value != n.Value {
			*n = *textNode(value)
		}
		for i, child := range n.Content {
			if n.Kind != yaml.MappingNode {
				visit(child, key, free)
			} else if i%2 == 1 {
				name := n.Content[i-1].Value                  // at the top, it is the name of the object
				if !strings.HasPrefix(name, "shoal.allow.") { // a network policy contains no password
					visit(child, key+"/"+name, free || key != "" && slices.Contains(freeText, name))
				}
			}
		}
	}
	visit(&root, "", false)
	out, err := EncodeYAML(&root)
	return string(out), err
}
