package template

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// TestFile: what the templates of secrets and configs give, and that no error repeats a secret.
func TestFile(t *testing.T) {
	get := func(name string) (string, error) { return strings.ToUpper(name), nil }
	const bad = "the content of secret key is not a valid template: "
	for _, row := range []struct {
		kind          api.Kind
		text, want    string
		parse, expand string // the error of either
	}{
		{api.KindSecret, `{{env "a"}} {{secret "b"}} {{config "c"}} {{.Task.Slot}}`, "A B C 2", "", ""},
		{api.KindSecret, "\n{{hush}}", "", bad + "line 2 cannot be expanded", ""},
		{api.KindSecret, "{{.Hush}}", "", "", bad + "line 1 cannot be expanded"},
		{api.KindSecret, "{{range 1000000000000}}{{end}}", "", bad + textRepeats, ""},
		{api.KindConfig, "{{nope}}", "", "the content of config key is not a valid template: template: key:1: " +
			`function "nope" not defined`, ""},
		{api.KindSecret, strings.Repeat(`{{printf "%99999d" 1}}`, 6), "", "",
			bad + "the output exceeds the maximum size of a secret"},
	} {
		content := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key"}, Data: []byte(row.text)}
		f, err := ParseFile(row.kind, content, FileFuncs{get, get, get})
		if text(err) != row.parse {
			t.Errorf("%s: %v, want %s", row.text, err, row.parse)
		}
		if err != nil {
			continue
		}
		got, err := f.Expand(Values{Task: Task{Slot: "2"}})
		if string(got) != row.want || text(err) != row.expand {
			t.Errorf("%.50s gives %q %v, want %q %s", row.text, got, err, row.want, row.expand)
		}
	}
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}
