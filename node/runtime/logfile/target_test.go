package logfile

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestArgument: the log writer gets its target whole, and nobody else can read what may be secret in it.
func TestArgument(t *testing.T) {
	for _, driver := range []*Driver{
		nil, {Name: "splunk", Options: map[string]string{"splunk-token": "sesame"}},
	} {
		want := Target{
			Path: filepath.Join(t.TempDir(), "log"), Limits: Limits{MaxSize: 5, Driver: driver},
		}
		if driver != nil {
			want.Container, want.Environment = Container{ID: "c", Env: []string{"A=sesame"}}, []string{"AWS_X=sesame"}
		}
		argument, err := want.Argument()
		if err != nil || strings.Contains(argument, "sesame") {
			t.Errorf("everybody can read %s, %v", argument, err)
		}
		if got, err := ParseTarget(argument); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v becomes %+v, %v", want, got, err)
		}
		if left, err := os.ReadDir(filepath.Dir(want.Path)); err != nil || len(left) > 0 {
			t.Errorf("left %v, %v", left, err)
		}
	}
}
