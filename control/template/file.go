package template

import (
	"bytes"
	"maps"
	"regexp"
	"text/template"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// FileDriver is the only template driver of secrets and configs: Go's text/template.
const FileDriver = "golang"

// FileFuncs are the functions that only the content of secrets and configs can call: env returns a variable of the
// task, secret and config return the content of the task's secret or config with that target.
type FileFuncs struct {
	Env, Secret, Config func(name string) (string, error)
}

// File is the content of a secret or config that has a template driver.
type File struct {
	kind   api.Kind
	name   string
	parsed *template.Template
}

// ParseFile parses the content. The errors of a secret quote nothing of it.
func ParseFile(kind api.Kind, content swarm.SecretSpec, f FileFuncs) (*File, error) {
	all := maps.Clone(functions)
	all["env"], all["secret"], all["config"] = f.Env, f.Secret, f.Config
	parsed, err := template.New(content.Name).Option("missingkey=error").Funcs(all).Parse(string(content.Data))
	out := &File{kind, content.Name, parsed}
	if err != nil {
		return nil, out.explain(err)
	}
	if repeats(parsed.Root) {
		return nil, api.Errorf(api.Invalid, "the content of %s %s is not a valid template: %s", kind, content.Name,
			textRepeats)
	}
	return out, nil
}

// Expand returns the content for a task, which may be as long as content without a template.
func (f *File) Expand(v Values) ([]byte, error) {
	out := fileOutput{limit: &api.LimitConfig}
	if f.kind == api.KindSecret {
		out.limit = &api.LimitSecret
	}
	if err := f.parsed.Execute(&out, v); err != nil {
		return nil, f.explain(err)
	}
	return out.text.Bytes(), nil
}

// line finds the line in an error of text/template: "template: NAME:LINE".
var line = regexp.MustCompile(`^template: [^:]*:([0-9]+)`)

func (f *File) explain(err error) error {
	if f.kind != api.KindSecret {
		return api.Errorf(api.Invalid, "the content of %s %s is not a valid template: %w", f.kind, f.name, err)
	}
	why := "the output exceeds the maximum size of a secret" // only an error of fileOutput comes without a line
	if found := line.FindStringSubmatch(err.Error()); found != nil {
		why = "line " + found[1] + " cannot be expanded"
	}
	return api.Errorf(api.Invalid, "the content of %s %s is not a valid template: %s", f.kind, f.name, why)
}

type fileOutput struct {
	text  bytes.Buffer
	limit *api.Limit
}

// Write implements io.Writer.
func (o *fileOutput) Write(b []byte) (int, error) {
	if err := o.limit.Check("the template output", int64(o.text.Len()+len(b))); err != nil {
		return 0, err
	}
	return o.text.Write(b)
}
