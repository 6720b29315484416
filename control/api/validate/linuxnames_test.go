package validate

import (
	"syscall"
	"testing"

	"shoal/control/api"
)

func TestParseSignal(t *testing.T) {
	for name, want := range map[string]syscall.Signal{
		"TERM": syscall.SIGTERM, "SIGTERM": syscall.SIGTERM, "sigusr1": syscall.SIGUSR1, "9": syscall.SIGKILL, "1": 1,
		"64": 64, "SIGRTMIN+3": 37, "": 0, "0": 0, "-9": 0, "65": 0, "99": 0, "SIGNOSUCH": 0, "9 ": 0,
	} {
		got, err := ParseSignal(name)
		if got != want || (err == nil) != (want != 0) {
			t.Errorf("%q: %d, %v, want %d", name, got, err, want)
		}
		if err != nil && api.KindOf(err) != api.Invalid {
			t.Errorf("%q: the error is of kind %v", name, api.KindOf(err))
		}
	}
}
