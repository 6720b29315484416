package stackfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// This file finds the line of a pasted file that an error refers to. compose-go, docker/cli and the managers report
// errors as text without positions, so the line comes from the objects, keys and values that the text names.

const (
	// problemsMax bounds the problems that are reported for one file.
	problemsMax = 50
	// searchedMax bounds the part of a message that is compared with the file.
	searchedMax = 500
)

// Problem is an error in a pasted file. Line starts at 1, and is 0 if the line is unknown.
type Problem struct {
	Line    int `json:",omitempty"`
	Message string
}

// Problems is an error that consists of several problems.
type Problems []Problem

// Error implements error.
func (p Problems) Error() string {
	var lines []string
	for _, one := range p {
		lines = append(lines, one.Message)
	}
	return strings.Join(lines, "\n")
}

var (
	// listHeading matches the first line of a library's error that lists several errors.
	listHeading = regexp.MustCompile(`^(.*construct errors|.*following error\(s\)):\n\s*`)
	// fileName matches the start of an error that names the file, which has no name for the user.
	fileName = regexp.MustCompile(`^(validating |failed to parse )?compose\.yaml: +`)
	// outerLine matches the line of the document, which precedes the line of a duplicate key.
	outerLine = regexp.MustCompile(`^line \d+: (line \d+)`)
	// plainTerms replaces the terms of JSON Schema and Go with those of YAML.
	plainTerms = strings.NewReplacer("additional properties", "has unknown keys:", "' not allowed", "'",
		"a array", "a list", ": invalid compose project", "", "strconv.Atoi: ", "",
		"unexpected type map[string]interface {}", "must be a string, not a mapping: write NAME=value, or use quotes")
)

// Locate splits an error about a pasted file into problems, and finds their lines.
func Locate(name, text string, values map[string]string, err error) Problems {
	problems, _ := errors.AsType[Problems](err)
	if problems == nil {
		messages := []string{err.Error()}
		if rejected, ok := errors.AsType[*rejection](err); ok {
			messages = rejected.details
		} else if heading := listHeading.FindString(messages[0]); heading != "" {
			messages = strings.Split(messages[0][len(heading):], "\n")
		}
		for _, message := range messages {
			message = outerLine.ReplaceAllString(fileName.ReplaceAllString(strings.TrimSpace(message), ""), "$1")
			problems = append(problems, Problem{Message: message})
		}
	}
	omitted := len(problems) - problemsMax
	problems = slices.Clone(problems[:min(len(problems), problemsMax)])
	var roots []*yaml.Node
	stack := newStack(name)
	if f, err := readPasted(name, text, values); err == nil {
		roots = f.prescan.roots
		if variables, err := f.scanVariables(); err == nil {
			variables.protectSecrets(stack)
		}
	}
	for i, p := range problems {
		if p.Line == 0 {
			problems[i].Line = lineOf(name, roots, p.Message[:min(len(p.Message), searchedMax)])
		}
		problems[i].Message = plainTerms.Replace(stack.Redact(p.Message))
		switch {
		case strings.HasPrefix(p.Message, "additional properties"):
			problems[i].Message = "the file " + problems[i].Message
		case strings.Contains(p.Message, "secret not found"), strings.Contains(p.Message, "config not found"):
			problems[i].Message += ": create it on the Secrets screen. If its name there starts with " + name +
				"_, add that name as name: next to external: true"
		case strings.HasSuffix(p.Message, "did not find expected key"):
			problems[i].Message += ": check the indentation"
		}
	}
	slices.SortStableFunc(problems, func(a, b Problem) int { return a.Line - b.Line })
	if omitted > 0 {
		problems = append(problems, Problem{Message: fmt.Sprintf("%d more errors are not shown", omitted)})
	}
	return problems
}

// syntaxError returns the text of a YAML error. The library's own text lacks the start of the construct that it was
// reading.
func syntaxError(err error) string {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok || e.Mark.Line == 0 {
		return err.Error()
	}
	if e.ContextMsg == "" {
		return fmt.Sprintf("yaml: %s: %s", e.Mark, e.Message)
	}
	return fmt.Sprintf("yaml: %s at %s: %s: %s", e.ContextMsg, e.ContextMark, e.Mark, e.Message)
}

// statedLines match the line number in a syntax error, best first. The parser names the start of the construct that it
// was reading, and then the place where it gave up. The start is the mistake, unless the construct is a block.
var statedLines = []*regexp.Regexp{
	regexp.MustCompile(`; line (\d+) of compose\.yaml`),
	regexp.MustCompile(`^yaml: while \w+ a (?:block|plain) .*?: line (\d+)`),
	regexp.MustCompile(`^(?:yaml: .*?|the list or mapping at )?line (\d+)`),
}

var objectKind = regexp.MustCompile(`\b(service|network|volume|secret|config)s?[ .\[]"?`)

func lineOf(stack string, roots []*yaml.Node, message string) int {
	for _, pattern := range statedLines {
		if m := pattern.FindStringSubmatch(message); m != nil {
			line, _ := strconv.Atoi(m[1]) // 0 if it is out of range
			return line
		}
	}
	for _, at := range objectKind.FindAllStringSubmatchIndex(message, -1) {
		for _, root := range roots {
			section, _ := child(root, message[at[2]:at[3]]+"s")
			object, rest := child(section.value, message[at[1]:])
			if object.value == nil { // the managers use the full name
				object, rest = child(section.value, strings.TrimPrefix(message[at[1]:], stack+"_"))
			}
			if object.value != nil {
				return lineBelow(object, rest)
			}
		}
	}
	if len(roots) == 0 {
		return 0
	}
	return lineBelow(entry{value: roots[0]}, " "+message)
}

// synonyms adds the Compose keys for terms of the API.
var synonyms = strings.NewReplacer("mount", "mount volumes", "health check", "healthcheck", "env ", "environment ")

// lineBelow follows a path such as .ports[0].target at the start of a text, and then searches for the rest of the text.
func lineBelow(e entry, text string) int {
	for {
		path := strings.TrimLeft(text, ".[]")
		next, rest := child(e.value, path)
		if path == text || next.value == nil {
			break
		}
		e, text = next, rest
	}
	line, _ := bestMatch(e.value, synonyms.Replace(strings.ToLower(text)))
	return cmp.Or(line, e.line)
}

// bestMatch returns the line below a node whose keys and value the text mentions most, or 0.
func bestMatch(n *yaml.Node, text string) (line int, best float64) {
	for _, e := range entries(n) {
		var score float64
		if n.Kind == yaml.MappingNode {
			score = max(mention(text, e.name), mention(text, strings.TrimSuffix(e.name, "s")))
		}
		below, more := bestMatch(e.value, text)
		if len(e.value.Value) < searchedMax {
			for part := range strings.FieldsFuncSeq(e.value.Value, func(r rune) bool { return r == ':' || r == '=' }) {
				more = max(more, mention(text, part))
			}
			more += mention(text, e.value.Value)
		}
		if score+more > best {
			line, best = cmp.Or(below, e.line), score+more
		}
	}
	return line, best
}

// mention scores a word in a text. An early word counts more, because an error states its cause before its advice.
func mention(text, word string) float64 {
	word = strings.ToLower(word)
	for from := 0; len(word) > 1; from++ {
		i := strings.Index(text[from:], word)
		if i < 0 {
			break
		}
		from += i
		if (from == 0 || !startsWithName(text[from-1:])) && !startsWithName(text[from+len(word):]) {
			return 1 / float64(from+10)
		}
	}
	return 0
}

var startsWithName = regexp.MustCompile(`^[\w-]`).MatchString

// entry is a key of a mapping with its value, or an item of a list with its index as the name.
type entry struct {
	name  string
	line  int
	value *yaml.Node
}

// entries returns the entries of a node, with aliases and merge keys resolved. The node must have passed the prescan.
func entries(n *yaml.Node) (list []entry) {
	if n == nil {
		return nil
	}
	var inherited []entry
	for i, item := range n.Content {
		value := cmp.Or(item.Alias, item)
		switch {
		case n.Kind == yaml.SequenceNode:
			list = append(list, entry{strconv.Itoa(i), item.Line, value})
		case i%2 == 0:
		case n.Content[i-1].Value != "<<":
			list = append(list, entry{n.Content[i-1].Value, n.Content[i-1].Line, value})
		case value.Kind == yaml.SequenceNode:
			for _, base := range entries(value) {
				inherited = append(inherited, entries(base.value)...)
			}
		default:
			inherited = entries(value)
		}
	}
	if len(inherited) == 0 {
		return list
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(append(list, inherited...), func(e entry) bool {
		overridden := seen[e.name]
		seen[e.name] = true
		return overridden
	})
}

// child returns the entry with the longest name that starts the text, and the rest of the text. Names can contain dots.
func child(n *yaml.Node, text string) (found entry, rest string) {
	for _, e := range entries(n) {
		if after, ok := strings.CutPrefix(text, e.name); ok && !startsWithName(after) && len(e.name) > len(found.name) {
			found, rest = e, after
		}
	}
	return found, rest
}
