package stackfile

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/template"
	"go.yaml.in/yaml/v4"
)

// The limits of the variables of a pasted file.
const (
	variablesMax     = 500
	variableBytesMax = 512 << 10 // all names and values together
)

// Variable is a variable that a pasted file uses.
type Variable struct {
	Name    string
	Default string `json:",omitempty"`
	// Required is set if the file cannot be deployed while no variable has a value.
	Required bool `json:",omitempty"`
	// Secret is set if the value becomes the content of a secret.
	Secret bool `json:",omitempty"`
	// public is set if the value is used outside of secrets.
	public bool
}

// Variables returns the variables that a pasted file uses, sorted by name.
func Variables(text string) ([]Variable, error) {
	f, err := readPasted("the stack", text, nil)
	if err != nil {
		return nil, err
	}
	scan, err := f.scanVariables()
	if err != nil {
		return nil, err
	}
	list := []Variable{}
	for _, name := range sorted(scan.found) {
		list = append(list, *scan.found[name])
	}
	return list, nil
}

func checkValues(values map[string]string) error {
	size := 0
	for name, value := range values {
		size += len(name) + len(value)
	}
	if len(values) > variablesMax || size > variableBytesMax {
		return fmt.Errorf("the variables exceed the limit of %d names or %d KiB in total: use netctl stack deploy",
			variablesMax, variableBytesMax>>10)
	}
	return nil
}

// Env is the content of a .env file.
type Env struct {
	Values map[string]string
	Notes  []string `json:",omitempty"`
}

// quotedInput matches the end of an error in which compose-go repeats a line, which may contain a password.
var quotedInput = regexp.MustCompile(`(?s)(quoted value|in variable name|Invalid template).*`)

// ParseEnv reads a pasted .env file. Its values can refer to each other, but not to the environment of this process.
func ParseEnv(text string) (Env, error) {
	env, undefined := Env{Values: map[string]string{}}, map[string]bool{}
	err := parseVariables(strings.NewReader(text), "the .env file", env.Values, func(name string) (string, bool) {
		if _, set := env.Values[name]; !set && len(undefined) < problemsMax {
			undefined[name] = true
		}
		return "", false
	})
	if err != nil {
		return Env{}, fmt.Errorf("%s (write each variable as NAME=value)",
			quotedInput.ReplaceAllString(err.Error(), "$1"))
	}
	for _, name := range sorted(undefined) {
		env.Notes = append(env.Notes, "the .env file refers to $"+name+", which has no value: put a value in single "+
			"quotes if its dollar signs are literal")
	}
	return env, checkValues(env.Values)
}

// variableScan collects the variables of a pasted file, and the places where a value is missing.
type variableScan struct {
	values   map[string]string
	found    map[string]*Variable
	problems Problems
	inserted meter
}

// meter returns the limit for the inserted values. In a pasted file, each use of extends may copy all of them.
func (f files) meter() meter {
	m := meter{limit: composeBytesMax}
	if !f.prescan.sealed {
		return m
	}
	for _, root := range f.prescan.roots {
		services, _ := child(root, "services")
		for _, service := range entries(services.value) {
			if base, _ := child(service.value, "extends"); base.value != nil {
				m.copies++
			}
		}
	}
	return m
}

func (f files) scanVariables() (*variableScan, error) {
	s := &variableScan{values: f.details.Environment, found: map[string]*Variable{},
		inserted: f.meter()}
	for _, root := range f.prescan.roots {
		s.walk(root)
		for _, section := range entries(root) {
			for _, object := range entries(section.value) {
				s.object(section.name, object.value)
			}
		}
	}
	delete(s.found, consts.ComposeProjectName) // it is always the name of the stack
	if len(s.found) > variablesMax {
		return nil, fmt.Errorf("the file uses more than %d variables: use netctl stack deploy", variablesMax)
	}
	return s, s.inserted.check(pastedName)
}

func (s *variableScan) variable(name string) *Variable {
	if s.found[name] == nil {
		s.found[name] = &Variable{Name: name}
	}
	return s.found[name]
}

// require reports a problem unless the variable has a value. Each variable is reported once.
func (s *variableScan) require(name string, line int, advice string) {
	if _, set := s.values[name]; !set && !s.variable(name).Required {
		s.variable(name).Required = true
		s.problems = append(s.problems, Problem{line, "variable " + name + " has no value: " + advice})
	}
}

// object finds the variables that a service, secret or config names without a dollar sign.
func (s *variableScan) object(section string, object *yaml.Node) {
	named := func(name string, line int, secret bool) {
		if name != "" && !strings.ContainsAny(name, "=$") {
			v := s.variable(name)
			v.Secret, v.public = v.Secret || secret, v.public || !secret
			s.require(name, line, "enter a value under Variables")
			s.inserted.used += len(s.values[name]) * (1 + s.inserted.copies)
		}
	}
	for _, e := range entries(object) {
		switch {
		case e.name == "profiles" && section == "services":
			s.variable(consts.ComposeProfiles)
		case e.name == "environment" && (section == "secrets" || section == "configs"):
			named(e.value.Value, e.line, section == "secrets")
		case e.name == "environment" && section == "services":
			for _, item := range entries(e.value) {
				if e.value.Kind == yaml.SequenceNode {
					named(item.value.Value, item.line, false)
				} else if item.value.ShortTag() == "!!null" {
					named(item.name, item.line, false)
				}
			}
		}
	}
}

// walk visits each value once, so it does not follow aliases. Keys cannot contain variables.
func (s *variableScan) walk(n *yaml.Node) {
	for i, child := range n.Content {
		if n.Kind != yaml.MappingNode || i%2 == 1 {
			s.walk(child)
		}
	}
	line := n.Line
	for text := range strings.Lines(n.Value) {
		if n.Style&yaml.LiteralStyle != 0 {
			line++
		}
		if strings.Contains(text, "$") {
			s.substitute(text, line)
		}
	}
}

// withOperator matches $$, or the start of ${NAME:-DEFAULT} and similar forms.
var withOperator = regexp.MustCompile(`\$\$|\$\{[A-Za-z_]\w*:?[-+?]`)

// operatorMark is put before the name of a variable with an operator. compose-go uses the same lookup for $NAME and
// ${NAME:-DEFAULT}, but only the first form turns an unset variable into an empty string.
const operatorMark = "_shoal_operator_"

func (s *variableScan) substitute(text string, line int) {
	for name, use := range template.ExtractVariables(map[string]any{"": text}, nil) {
		if name != "" {
			v := s.variable(name)
			v.Default, v.public = cmp.Or(v.Default, use.DefaultValue), true
		}
	}
	marked := withOperator.ReplaceAllStringFunc(text, func(start string) string {
		return strings.Replace(start, "{", "{"+operatorMark, 1)
	})
	_, err := template.Substitute(marked, s.inserted.of(func(name string) (string, bool) {
		name, hasOperator := strings.CutPrefix(name, operatorMark)
		if !hasOperator {
			s.require(name, line, "enter a value under Variables, or write $$ for a literal dollar sign")
		}
		value, set := s.values[name]
		return value, set || !hasOperator
	}))
	if missing, ok := errors.AsType[*template.MissingRequiredError](err); ok {
		missing.Variable = strings.TrimPrefix(missing.Variable, operatorMark)
		s.variable(missing.Variable).Required = true
		s.problems = append(s.problems, Problem{line, missing.Error()})
	} else if err != nil {
		s.problems = append(s.problems, Problem{line, "invalid variable syntax: write ${NAME} or ${NAME:-DEFAULT}, " +
			"or $$ for a literal dollar sign"})
	}
}

// protectSecrets hides the values of secrets that the file also uses elsewhere, such as in a database URL.
func (s *variableScan) protectSecrets(stack *Stack) {
	forms := map[string]bool{}
	for _, name := range sorted(s.found) {
		if v := s.found[name]; !v.Secret || !v.public {
			continue
		}
		stack.Notes = append(stack.Notes, "variable "+name+" is also used outside of a secret, where users who can "+
			"inspect the stack can read its value")
		for line := range strings.Lines(s.values[name]) {
			line = strings.TrimSpace(line)
			for _, text := range []string{line, strings.ReplaceAll(line, "$", "$$")} { // as a preview writes it
				quoted := strconv.Quote(text)
				forms[text], forms[quoted[1:len(quoted)-1]] = true, true
				forms[strings.ReplaceAll(text, "'", "''")] = true
			}
		}
	}
	delete(forms, "")
	var pairs []string
	for _, text := range slices.SortedFunc(maps.Keys(forms), func(a, b string) int { return len(b) - len(a) }) {
		pairs = append(pairs, text, "********")
	}
	stack.hidden = strings.NewReplacer(pairs...)
}

// Redact removes the values of a pasted file's secrets from a text.
func (s *Stack) Redact(text string) string {
	if s.hidden == nil {
		return text
	}
	return s.hidden.Replace(text)
}
