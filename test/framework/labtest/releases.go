package labtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"shoal/control/api"
)

// Release is a version from which an upgrade is supported.
type Release struct {
	Commit string
	// Jobs is set if the release can run jobs.
	Jobs bool
}

// Releases lists the commit that released each protocol version, starting with version 1.
var Releases = []Release{
	{"7184fe73aaff948602e7b20d099e7031bf632e7f", false},
	{"eccac446dc3b6c5b899f3c2c9ae91d3d0a433beb", true},
	{"b7263ec97a15d19244530c3f4af603f1707e626a", true},
	{"e6b314537b0b829e05b421b2b7258b78f2549ae9", true},
	{"b5380046565b8fafe665a210e2f6957819e7be2a", true},
	{"6cd925d86e019307e87372fc4da40ea445ba65a5", true},
}

// PreviousProtocol returns the release of the protocol version before api.ProtocolVersion. An upgrade from that release
// raises the cluster's protocol version, which an upgrade from the newest release may not do.
func PreviousProtocol() Release { return Releases[api.ProtocolVersion-2] }

// FirstComparedRelease is the number of the oldest release whose netctl the tests compare with the current netctl.
const FirstComparedRelease = 5

// LiveReleases returns the releases that the tests upgrade from: the two newest, or all of them with
// SHOAL_RELEASES=all. The tests open the recorded state directories of every release.
func LiveReleases() []Release {
	if os.Getenv("SHOAL_RELEASES") == "all" {
		return Releases
	}
	return Releases[len(Releases)-2:]
}

// buildScript builds a program of a release, unless it exists. Its arguments are the commit, the directory for the
// source, and the program. It fetches the commit if the clone does not have it.
const buildScript = `set -eu
mkdir -p "$(dirname "$2")"
exec 9>"$2.lock"
flock 9
[ ! -e "$2/bin/$3" ] || exit 0
git cat-file -e "$1^{commit}" 2>/dev/null || git fetch --quiet --unshallow
if [ ! -e "$2/go.mod" ]; then
	mkdir -p "$2.new"
	git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2.new"
	mv "$2.new" "$2"
fi
cd "$2"
GOGC=400 CGO_ENABLED=0 go build -buildvcs=false -ldflags "-s -w -X main.version=0.1.0" -o "bin/$3.new" "./cmd/$3"
mv "bin/$3.new" "bin/$3"`

// Build returns the path of a program of the release, such as shoald or netctl, and builds it the first time. The path
// is SOURCE/bin/PROGRAM, in a directory that all clones share.
func (r Release) Build(ctx context.Context, program string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", fmt.Errorf("find the cache: %w", err)
	}
	source := filepath.Join(cache, "shoal", "releases", r.Commit)
	out, err := exec.CommandContext(ctx, "sh", "-c", buildScript, "build", r.Commit, source, program).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("build %s of %s: %w\n%s", program, r.Commit, err, out)
	}
	return filepath.Join(source, "bin", program), nil
}

// Program is like Build, but fails the test on an error.
func (r Release) Program(t testing.TB, program string) string {
	t.Helper()
	path, err := r.Build(t.Context(), program)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Daemon returns the path of the release's shoald.
func (r Release) Daemon(t testing.TB) string {
	t.Helper()
	return r.Program(t, "shoald")
}
