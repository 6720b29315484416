// Package template evaluates the Go templates in a service's hostname, environment and mounts, such as {{.Task.Slot}},
// and in the content of secrets and configs. Managers reject a template that no task could evaluate. Nodes evaluate the
// template for each task. Templates are user input, so the package limits the time and memory of every evaluation.
package template

import (
	"strings"
	"text/template"
	"text/template/parse"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// Values are what a template can name: {{.Service.Name}}, {{.Node.Platform.OS}} and so on. The names are Swarm's.
type Values struct {
	Service Service
	Node    Node
	Task    Task
}

// Service is the service of the task.
type Service struct {
	ID, Name string
	Labels   map[string]string
}

// Node is the node of the task.
type Node struct {
	ID, Hostname string
	Platform     swarm.Platform
}

// Task is the task itself. Its slot is a number, or the node's id for a global service.
type Task struct{ ID, Name, Slot string }

// Expand returns the text with its templates evaluated, of at most api.LimitArgument bytes. The error is of kind
// Invalid and quotes the template.
func (v Values) Expand(text string) (string, error) {
	if !strings.Contains(text, "{{") {
		return text, nil
	}
	parsed, err := template.New("").Option("missingkey=error").Funcs(functions).Parse(text)
	var out output
	if err == nil {
		if repeats(parsed.Root) {
			err = api.Errorf(api.Invalid, textRepeats)
		} else {
			err = parsed.Execute(&out, v)
		}
	}
	if err != nil {
		return "", api.Errorf(api.Invalid, "template %.100q: %w", text, err)
	}
	return out.String(), nil
}

const textRepeats = "range, template and block are not supported"

// repeats reports whether the template has an action that could run for ever, or for longer than the text is long.
func repeats(n parse.Node) bool {
	switch n := n.(type) {
	case *parse.ListNode:
		if n == nil {
			return false
		}
		for _, child := range n.Nodes {
			if repeats(child) {
				return true
			}
		}
	case *parse.IfNode:
		return repeats(n.List) || repeats(n.ElseList)
	case *parse.WithNode:
		return repeats(n.List) || repeats(n.ElseList)
	case *parse.RangeNode, *parse.TemplateNode:
		return true
	}
	return false
}

// output is what a template gives. It is limited to the size that the same field may have without a template.
type output struct{ strings.Builder }

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	if err := checkSize(o.Len() + len(b)); err != nil {
		return 0, err
	}
	return o.Builder.Write(b)
}

func checkSize(bytes int) error { return api.LimitArgument.Check("the template output", int64(bytes)) }
