//go:build lab

package damage

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/durable"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// ways are the damages. old is what the file held at an earlier time.
var ways = []struct {
	name string
	do   func(now, old []byte) []byte // nil removes the file
}{
	{"missing", func(_, _ []byte) []byte { return nil }},
	{"empty", func(_, _ []byte) []byte { return []byte{} }},
	{"cut short", func(now, _ []byte) []byte { return now[:filled(now)/2] }},
	{"flipped", func(now, _ []byte) []byte {
		out := bytes.Clone(now)
		out[filled(now)/2] ^= 4
		return out
	}},
	{"garbage", func(now, _ []byte) []byte { return bytes.Repeat([]byte("garbage!"), filled(now)/8+1) }},
	{"half old, half new", func(now, old []byte) []byte {
		half := filled(now) / 2
		return append(bytes.Clone(old[:min(half, len(old))]), now[half:]...)
	}},
}

// filled is how much of a file is more than room for later.
func filled(raw []byte) int { return max(1, len(bytes.TrimRight(raw, "\x00"))) }

// class is what the documentation says of files.
type class struct{ pattern, name string }

var row = regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (truth|cache|output) \\|")

// classes reads the table, in which ID and NAME stand for anything.
func classes(t *testing.T) (out []class) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/internals/state-on-disk.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range row.FindAllStringSubmatch(string(text), -1) {
		out = append(out, class{strings.NewReplacer("ID", "*", "NAME", "*").Replace(m[1]), m[2]})
	}
	if len(out) < 10 {
		t.Fatalf("the table has %d files", len(out))
	}
	return out
}

func classOf(t *testing.T, list []class, path string) string {
	t.Helper()
	for _, c := range list {
		if ok, err := filepath.Match(c.pattern, path); ok && err == nil {
			return c.name
		}
	}
	t.Errorf("docs/internals/state-on-disk.md does not say what %s is", path)
	return ""
}

// node is the lab's only one.
type node struct {
	*testing.T
	lab     *lab.Lab
	host    lab.Host
	classes []class
}

// TestEveryFile damages every file of a node that is a manager and runs a service and a
// container.
func TestEveryFile(t *testing.T) {
	l := labtest.Up(t, lab.Config{Hosts: 1, Dir: "/run/shoal-damage", Prefix: "damage", Subnet: "10.97.1.0/24"},
		"whoami.tar")
	n := &node{t, l, l.Hosts()[0], classes(t)}
	n.fill()
	n.stop()
	old := n.files()
	n.start()
	n.addService("after")
	n.whole("after")
	n.stop()
	t.Run("truth", func(t *testing.T) {
		n := &node{t, l, n.host, n.classes}
		n.damageTruth(old)
	})
	t.Run("cache", func(t *testing.T) {
		n := &node{t, l, n.host, n.classes}
		n.damageCaches(old)
	})
	t.Run("locked", func(t *testing.T) {
		n := &node{t, l, n.host, n.classes}
		n.damageLocked()
	})
	n.start() // the lab is taken down as a whole one
	n.whole("after")
}

// advice matches the fix in a message about a damaged file.
var advice = regexp.MustCompile(`again|re-create it`)

// damageTruth damages one file at a time: the node says which, and has all again once
// the file is back.
func (n *node) damageTruth(old map[string][]byte) {
	cases := 0
	now := n.files()
	for _, path := range slices.Sorted(maps.Keys(now)) {
		if classOf(n.T, n.classes, path) != "truth" {
			continue
		}
		for _, way := range ways {
			bad := way.do(now[path], old[path])
			if bytes.Equal(bad, now[path]) {
				continue // it did not change between old and new
			}
			if said := n.saysOf(path, bad, now[path]); !n.named(said, path) || !advice.MatchString(said) {
				n.Errorf("%s, %s: the node does not say so, with what helps: %s", path, way.name, said)
			}
			cases++
		}
	}
	n.Logf("%d cases", cases)
	if cases < 30 {
		n.Errorf("only %d cases", cases)
	}
}

// saysOf starts the node with the damaged file, puts the file back, and returns what the
// node said.
func (n *node) saysOf(path string, bad, whole []byte) string {
	n.Helper()
	defer n.write(path, whole)
	n.write(path, bad)
	before := n.log()
	n.start()
	defer n.kill()
	return n.info().Error + n.log()[len(before):]
}

// named says whether the text names the file, or for the Raft log, which is one thing in
// several files, its directory.
func (n *node) named(text, path string) bool {
	if strings.HasPrefix(path, "raft/") {
		path = "raft"
	}
	return strings.Contains(text, filepath.Join(n.host.State, path)) ||
		strings.Contains(text, filepath.Dir(filepath.Join(n.host.State, path))+" ")
}

// damageCaches damages all of them at once, each in another way, until each had every
// damage. The node goes on with everything.
func (n *node) damageCaches(old map[string][]byte) {
	cases := 0
	whole, left := map[string][]byte{}, map[string][]byte{} // by path: as the node wrote it last, and as it was damaged
	for round := range ways {
		i := round
		before := n.log()
		var damaged []string
		now := n.files()
		for _, path := range slices.Sorted(maps.Keys(now)) {
			if classOf(n.T, n.classes, path) != "cache" || len(now[path]) == 0 {
				continue
			}
			way := ways[i%len(ways)]
			i++
			// The node may have stopped before it wrote the file again, and a bit that is flipped twice is no damage.
			if !bytes.Equal(now[path], left[path]) {
				whole[path] = now[path]
			}
			bad := way.do(whole[path], old[path])
			left[path] = bad
			if n.write(path, bad); bad != nil && !bytes.Equal(bad, whole[path]) {
				damaged = append(damaged, path)
			}
			cases++
		}
		n.start()
		n.whole("after")
		labtest.Eventually(n.T, 20*time.Second, "a warning names every file", func() error {
			said := n.log()[len(before):]
			for _, path := range damaged {
				if !strings.Contains(said, filepath.Join(n.host.State, path)) &&
					!strings.Contains(said, filepath.Join(n.host.State, filepath.Dir(path))+":") {
					return fmt.Errorf("round %d: none names %s", round, path)
				}
			}
			return nil
		})
		n.stop()
	}
	n.Logf("%d cases", cases)
	if cases < 20 {
		n.Errorf("only %d cases", cases)
	}
}

func (n *node) files() map[string][]byte {
	n.Helper()
	found := map[string][]byte{}
	err := filepath.WalkDir(n.host.State, func(path string, e fs.DirEntry, err error) error {
		rel, _ := filepath.Rel(n.host.State, path)
		switch {
		case err != nil:
			return err
		case rel == "exec":
			return filepath.SkipDir // the lab has it there
		case strings.HasSuffix(rel, durable.TempSuffix):
			return nil // of a write that was cut off; the next one replaces it
		case !e.Type().IsRegular() || strings.HasPrefix(rel, "shoal"):
			return nil
		}
		found[rel], err = os.ReadFile(path)
		classOf(n.T, n.classes, rel)
		return err
	})
	if err != nil {
		n.Fatal(err)
	}
	return found
}

func (n *node) write(path string, content []byte) {
	n.Helper()
	path = filepath.Join(n.host.State, path)
	err := os.Remove(path)
	if content != nil && (err == nil || os.IsNotExist(err)) {
		err = os.WriteFile(path, content, 0o600)
	}
	if err != nil && !os.IsNotExist(err) {
		n.Fatal(err)
	}
}

func (n *node) log() string {
	n.Helper()
	raw, err := os.ReadFile(n.host.LogFile())
	if err != nil {
		n.Fatal(err)
	}
	return string(raw)
}

func (n *node) call(method, path string, body, answer any) {
	n.Helper()
	ctx, cancel := context.WithTimeout(n.Context(), labtest.Within(20*time.Second))
	defer cancel()
	if err := n.host.Call(ctx, method, path, body, answer); err != nil {
		n.Fatal(err)
	}
}

func (n *node) info() swarm.Info {
	n.Helper()
	var info struct{ Swarm swarm.Info }
	n.call(http.MethodGet, "/info", nil, &info)
	return info.Swarm
}

func (n *node) start() {
	n.Helper()
	if err := n.lab.StartDaemon(n.Context(), n.host); err != nil {
		n.Fatal(err)
	}
}

func (n *node) stop() {
	n.Helper()
	if err := n.lab.StopDaemon(n.Context(), n.host); err != nil {
		n.Fatal(err)
	}
}

func (n *node) kill() {
	n.Helper()
	if err := n.lab.KillDaemon(n.Context(), n.host); err != nil {
		n.Fatal(err)
	}
}

// fill gives the node something to remember of every kind.
func (n *node) fill() {
	n.Helper()
	n.addService("before")
	var made container.CreateResponse
	n.call(http.MethodPost, "/containers/create?name=alone", container.CreateRequest{
		Config: &container.Config{Image: "shoal/whoami"}, HostConfig: &container.HostConfig{NetworkMode: "none"},
	}, &made)
	n.call(http.MethodPost, "/containers/"+made.ID+"/start", nil, nil)
	n.whole("before")
}

func (n *node) addService(name string) {
	n.Helper()
	n.call(http.MethodPost, "/services/create", lab.Service(name, 1), nil)
}

// whole waits until the node takes part and the service runs.
func (n *node) whole(service string) {
	n.Helper()
	err := lab.WaitFor(n.Context(), labtest.Within(time.Minute), service+" to run", func(ctx context.Context) error {
		if info := n.info(); info.LocalNodeState != swarm.LocalNodeStateActive {
			return fmt.Errorf("the node is %s: %s", info.LocalNodeState, info.Error)
		}
		_, err := lab.Running(ctx, n.host, service, 1)
		return err
	})
	if err != nil {
		n.Fatal(err)
	}
}
