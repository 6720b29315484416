package runtime

import (
	"errors"
	"fmt"
	"testing"

	"github.com/containerd/errdefs"

	"shoal/control/api"
)

func TestErrorsHaveTwoClasses(t *testing.T) {
	for text, test := range map[string]struct {
		err   error
		class error
		kind  api.ErrorKind
	}{
		"No such image: nope:latest": {
			NoSuchImage("nope:latest"), errdefs.ErrNotFound, api.NotFound},
		"No such container: x": {NoSuchContainer("x"), errdefs.ErrNotFound, api.NotFound},
		"container x already exists": {
			ContainerExists("x"), errdefs.ErrAlreadyExists, api.Conflict},
		"container x is not running": {
			NotRunning("x"), errdefs.ErrFailedPrecondition, api.Conflict},
		"No such image: nope:1: manifest unknown": {
			ImageUnavailable("nope:1", NoSuchManifest("nope:1")), errdefs.ErrNotFound, api.NotFound},
		"No such image: nope:1: odd and long": {
			ImageUnavailable("nope:1", fmt.Errorf("odd\nand long")), errdefs.ErrNotFound, api.NotFound},
		"No such image: nope:1: slow": {
			ImageUnavailable("nope:1", fmt.Errorf("at last: %w", PullFailed("nope:1", "slow", errdefs.ErrUnavailable))),
			errdefs.ErrNotFound, api.NotFound},
		"pull nope:1: no matching manifest for linux/arm": {
			NoPlatform("nope:1", "linux/arm"), errdefs.ErrNotFound, api.NotFound},
		"pull nope:1: slow": {
			PullFailed("nope:1", "slow", errdefs.ErrUnavailable), errdefs.ErrUnavailable, api.Unavailable},
		"bad thing": {
			Invalid("bad %s", "thing"), errdefs.ErrInvalidArgument, api.Invalid},
	} {
		wrapped := fmt.Errorf("wrapped: %w", test.err)
		if test.err.Error() != text || !errors.Is(wrapped, test.class) || api.KindOf(wrapped) != test.kind {
			t.Errorf("%q: %v %s", text, test.err, api.KindOf(wrapped))
		}
	}
}

// TestStartFailed: the text begins with the cause that runc names, and the kind of the error stays.
func TestStartFailed(t *testing.T) {
	for cause, want := range map[string]string{
		"failed to create task: failed to create shim task: OCI runtime create failed: runc create failed: unable to " +
			`start container process: exec: "x": executable file not found in $PATH: unknown`: `exec: "x": ` +
			"executable file not found in $PATH",
		"unable to start container process: error setting rlimit type 7: no: unknown": "ulimit nofile: no: the " +
			"limit cannot exceed the host's sysctl fs.nr_open",
		"unable to start container process: error setting rlimit type 8: no": "ulimit memlock: no",
		"unable to start container process: error setting rlimit type 99":    "error setting rlimit type 99",
		"log driver syslog: this node has no log":                            "log driver syslog: this node has no log",
	} {
		err := StartFailed(Invalid("%s", cause))
		if err.Error() != want || api.KindOf(err) != api.Invalid {
			t.Errorf("%q of kind %v, want %q", err, api.KindOf(err), want)
		}
	}
}

func TestReferences(t *testing.T) {
	for ref, want := range map[string][2]string{
		"web":                 {"docker.io/library/web:latest", "web:latest"},
		"shoal/whoami:v2":     {"docker.io/shoal/whoami:v2", "shoal/whoami:v2"},
		"r.test:5000/a/b":     {"r.test:5000/a/b:latest", "r.test:5000/a/b:latest"},
		"docker.io/library/x": {"docker.io/library/x:latest", "x:latest"},
	} {
		full, err := NormalizeRef(ref)
		if err != nil || full != want[0] || FamiliarRef(ref) != want[1] || FamiliarRef(full) != want[1] || Pinned(ref) {
			t.Errorf("%s: %s %s %v", ref, full, FamiliarRef(ref), err)
		}
	}
	const digest = "@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
	if full, err := NormalizeRef("web:1" + digest); err != nil || full != "docker.io/library/web"+digest ||
		!Pinned("web:1"+digest) {
		t.Errorf("pinned: %s %v", full, err)
	}
	for _, bad := range []string{"", "UPPER", "a b", ":x"} {
		if _, err := NormalizeRef(bad); !errors.Is(err, errdefs.ErrInvalidArgument) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzNormalizeRef(f *testing.F) {
	f.Add("web:1")
	f.Fuzz(func(t *testing.T, ref string) {
		full, err := NormalizeRef(ref)
		if err != nil {
			return
		}
		if again, err := NormalizeRef(full); err != nil || again != full {
			t.Errorf("%q: %q then %q %v", ref, full, again, err)
		}
	})
}
