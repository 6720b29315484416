package cluster

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/raftnode"
)

// idleDaemon is a Daemon without containers and networks.
type idleDaemon struct{ Daemon }

func (idleDaemon) StopStandalone()     {}
func (idleDaemon) HasStandalone() bool { return false }

func TestWithPort(t *testing.T) {
	for addr, want := range map[string]string{
		"192.0.2.1": "192.0.2.1:2377", "192.0.2.1:99": "192.0.2.1:99", "far": "far:2377",
		"fd00::1": "[fd00::1]:2377", "[fd00::1]": "[fd00::1]:2377", "[fd00::1]:99": "[fd00::1]:99",
	} {
		if got := withPort(addr); got != want {
			t.Errorf("%q is %q, want %q", addr, got, want)
		}
	}
}

func TestSourceAddr(t *testing.T) {
	addr, err := sourceAddr("127.0.0.1:2377")
	if err != nil {
		t.Fatal(err)
	}
	if a, err := netip.ParseAddr(addr); err != nil || !a.IsLoopback() {
		t.Errorf("the way to the loopback begins at %s", addr)
	}
	if _, err := sourceAddr("nowhere"); api.KindOf(err) != api.Invalid {
		t.Errorf("no port: %v", err)
	}
}

func TestMembershipFile(t *testing.T) {
	n := New(Config{StateDir: t.TempDir()}, idleDaemon{})
	if m, err := n.loadJoinState(); m != nil || err != nil {
		t.Fatalf("a new node is member of %+v, %v", m, err)
	}
	want := &State{
		NodeID: "n1", Role: swarm.NodeRoleManager, ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "192.0.2.1:2377",
		DataPathAddr: "192.0.2.1", Managers: []string{"192.0.2.1:2377"}, Epoch: 3, restarted: true,
	}
	for range 2 {
		if err := n.saveJoinState(want); err != nil {
			t.Fatal(err)
		}
	}
	want.restarted = true // it was there before
	if got, err := n.loadJoinState(); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("read %+v, %v", got, err)
	}
	if st, err := os.Stat(n.path(membershipFile)); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", st, err)
	}
	for _, p := range []string{"raft", "agent", "images", "volumes"} {
		if err := os.MkdirAll(filepath.Join(n.cfg.StateDir, p, "x"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.forget(); err != nil {
		t.Fatal(err)
	}
	var left []string
	entries, err := os.ReadDir(n.cfg.StateDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		left = append(left, e.Name())
	}
	if !slices.Equal(left, []string{"images", "volumes"}) {
		t.Errorf("after forgetting the cluster there is %q", left)
	}
}

func FuzzLoadMembership(f *testing.F) {
	f.Add([]byte(`{"NodeID":"n1","Role":"worker"}`))
	f.Add([]byte(`null`))
	f.Add([]byte(`{"NodeID":"n1","Role":"king"}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		n := New(Config{StateDir: t.TempDir()}, idleDaemon{})
		if err := os.WriteFile(n.path(membershipFile), content, 0o600); err != nil {
			t.Fatal(err)
		}
		m, err := n.loadJoinState()
		if err == nil && (m.NodeID == "" || m.Role != swarm.NodeRoleManager && m.Role != swarm.NodeRoleWorker) {
			t.Errorf("took %+v", m)
		}
	})
}

func TestLeaveWarning(t *testing.T) {
	const start = "You are attempting to leave the swarm on a node that is participating as a manager. "
	members := func(reachable, silent int) (out []raftnode.Member) {
		for i := range reachable + silent {
			out = append(out, raftnode.Member{Reachable: i < reachable})
		}
		return out
	}
	tests := []struct {
		name              string
		reachable, silent int
		want              string
	}{
		{"the last one", 1, 0,
			start +
				"Removing the last manager erases all current state of the swarm. Use `--force` to ignore this " +
				"message. "},
		{"of two", 2, 0, start + "Removing this node leaves 1 managers out of 2. Without a Raft quorum"},
		{"of three", 3, 0, start + "Demote this node first"},
		{"of three with one silent", 2, 1,
			start + "Removing this node leaves 1 managers out of 3. Without a Raft quorum"},
		{"of five with one silent", 4, 1, start + "Demote this node first"},
		{"of five with two silent", 3, 2,
			start + "Removing this node leaves 2 managers out of 5. Without a Raft quorum"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			err := leaveWarning(members(tt.reachable, tt.silent))
			if api.KindOf(err) != api.Unavailable || !strings.HasPrefix(err.Error(), tt.want) ||
				!strings.Contains(err.Error(), "`--force`") ||
				strings.Contains(err.Error(), "force-new") {
				t.Errorf("says %v", err)
			}
		})
	}
}

func TestOneChangeAtATime(t *testing.T) {
	n := New(Config{StateDir: t.TempDir()}, idleDaemon{})
	if err := n.Leave(t.Context(), true); err == nil || err.Error() != "This node is not part of a swarm" {
		t.Errorf("leaves nothing: %v", err)
	}
	if err := n.begin(); err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{"join": n.begin(), "leave": n.Leave(t.Context(), true)} {
		if api.KindOf(err) != api.Unavailable || !strings.Contains(err.Error(), "joining or leaving") {
			t.Errorf("%s in the middle of another: %v", what, err)
		}
	}
	n.end(&member{})
	if err := n.begin(); err == nil || !strings.HasPrefix(err.Error(), "This node is already part of a swarm.") {
		t.Errorf("joins twice: %v", err)
	}
}
