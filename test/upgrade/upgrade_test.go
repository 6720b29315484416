//go:build lab

package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// version is one from which an upgrade is supported.
type version struct {
	commit string
	jobs   bool // it has services that are jobs
}

// released has the newest commit of each protocol version before this one, oldest first.
var released = []version{
	{"7184fe73aaff948602e7b20d099e7031bf632e7f", false},
	{"eccac446dc3b6c5b899f3c2c9ae91d3d0a433beb", true},
	{"b7263ec97a15d19244530c3f4af603f1707e626a", true},
	{"e6b314537b0b829e05b421b2b7258b78f2549ae9", true},
}

// upgradeRate is the number of requests and lookups a second.
const upgradeRate = 200

// TestUpgrade upgrades a cluster under load, node by node, from each released version to this one. No request may fail,
// and what had ended may not run again.
func TestUpgrade(t *testing.T) {
	labtest.Features(t)
	for _, v := range released {
		t.Run(v.commit[:7], func(t *testing.T) { upgradeFrom(t, v) })
	}
}

func upgradeFrom(t *testing.T, old version) {
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-upgrade", Prefix: "upg", Subnet: "10.78.9.0/24",
		Shoald: build(t, old.commit)}, "whoami.tar")
	for _, h := range l.Hosts()[1:] { // the oldest version gets no images from other nodes
		if err := h.LoadImage(t.Context(), labtest.Program(t, "whoami.tar")); err != nil {
			t.Fatal(err)
		}
	}
	figures, err := upgrade(t.Context(), l, labtest.Program(t, "shoald"), old.jobs)
	for _, f := range figures {
		t.Attr(f.name, f.text)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// build builds the shoald of a commit. It fetches the commit if the clone does not have it. All clones share one
// directory for the source, because Go's build cache applies only to the same path.
func build(t *testing.T, commit string) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}
	source := filepath.Join(cache, "shoal", "releases", commit)
	script := `set -eu
git cat-file -e "$1^{commit}" 2>/dev/null || git fetch --quiet --unshallow
if [ ! -e "$2/go.mod" ]; then
	mkdir -p "$2.new"
	git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2.new"
	mv "$2.new" "$2"
fi
cd "$2"
GOGC=400 CGO_ENABLED=0 go build -buildvcs=false -ldflags "-s -w -X main.version=0.1.0" -o bin/shoald ./cmd/shoald`
	if out, err := exec.Command("sh", "-c", script, "build", commit, source).CombinedOutput(); err != nil {
		t.Fatalf("build shoald of %s: %v\n%s", commit, err, out)
	}
	return filepath.Join(source, "bin", "shoald")
}
