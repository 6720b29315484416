package runtime

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/logopts"
)

// TestLogTarget checks that the log writer receives all limits, in the format that released versions read and write.
func TestLogTarget(t *testing.T) {
	c := Container{LogLimits: logopts.Limits{
		MaxSize: 1, MaxFiles: 2, Compress: true, Discard: true, Buffer: 3,
		Driver: &swarm.Driver{Name: "gelf", Options: map[string]string{"tag": "web"}},
	}}
	for field, value := range reflect.ValueOf(c.LogLimits).Fields() {
		if value.IsZero() {
			t.Errorf("the test does not set %s", field.Name)
		}
	}
	want, wantErr := json.Marshal(c.LogLimits)
	got, err := json.Marshal(c.LogTarget().Limits)
	if err != nil || wantErr != nil || string(got) != string(want) {
		t.Errorf("got %s, %v, want %s, %v", got, err, want, wantErr)
	}
}
