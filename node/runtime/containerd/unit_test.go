package containerd

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/runtime-spec/specs-go"
	"pgregory.net/rapid"

	"shoal/node/runtime"
	"shoal/test/framework/stall"
)

func TestEnvironment(t *testing.T) {
	c := &runtime.Container{Hostname: "web", TTY: true, Env: []string{"A=2", "B=", "TERM"}}
	got := environment(c)
	if want := []string{defaultPath, "HOSTNAME=web", "A=2", "B="}; !slices.Equal(got, want) {
		t.Errorf("%q, not %q", got, want)
	}
}

func TestMergeEnv(t *testing.T) {
	entry := rapid.StringMatching(`[A-C](=[a-c]?)?`)
	rapid.Check(t, func(t *rapid.T) {
		base := mergeEnv(nil, rapid.SliceOf(entry).Draw(t, "base"))
		over := rapid.SliceOf(entry).Draw(t, "over")
		merged := mergeEnv(base, over)
		if again := mergeEnv(merged, over); !slices.Equal(names(again), names(merged)) &&
			!slices.Equal(sorted(again), sorted(merged)) {
			t.Fatalf("%q then %q", merged, again)
		}
		if all := names(merged); len(slices.Compact(sorted(all))) != len(all) {
			t.Fatalf("a name twice in %q", merged)
		}
	})
}

func names(env []string) []string {
	out := make([]string, 0, len(env))
	for _, entry := range env {
		name, _, _ := strings.Cut(entry, "=")
		out = append(out, name)
	}
	return out
}

func sorted(list []string) []string { return slices.Sorted(slices.Values(list)) }

func TestCapabilities(t *testing.T) {
	defaults := []string{"CAP_CHOWN", "CAP_KILL"}
	for _, test := range []struct {
		add, drop, want []string
	}{
		{nil, nil, []string{"CAP_CHOWN", "CAP_KILL"}},
		{[]string{"net_admin"}, nil, []string{"CAP_CHOWN", "CAP_KILL", "CAP_NET_ADMIN"}},
		{[]string{"CAP_KILL"}, []string{"KILL"}, []string{"CAP_CHOWN", "CAP_KILL"}},
		{nil, []string{"ALL"}, []string{}},
		{[]string{"CAP_SYS_TIME"}, []string{"all"}, []string{"CAP_SYS_TIME"}},
	} {
		got, err := capabilities(defaults, test.add, test.drop)
		if err != nil || !slices.Equal(got, test.want) {
			t.Errorf("+%v -%v: %v %v", test.add, test.drop, got, err)
		}
	}
	if _, err := capabilities(defaults, []string{"FLY"}, nil); !errdefs.IsInvalidArgument(err) {
		t.Errorf("unknown capability: %v", err)
	}
}

// TestNetworkOfAContainer: a container joins its own network namespace, the node's or containerd's. Default sysctls
// are set only in its own.
func TestNetworkOfAContainer(t *testing.T) {
	for _, test := range []struct {
		name, netns, own string
		want             []specs.LinuxNamespace
		sysctl           map[string]string
	}{
		{"its own", "/ns/task", "/ns/own",
			[]specs.LinuxNamespace{{Type: specs.PIDNamespace}, {Type: specs.NetworkNamespace, Path: "/ns/task"}},
			map[string]string{"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647",
				"kernel.msgmax": "9"}},
		{"the node's", "", "/ns/own",
			[]specs.LinuxNamespace{{Type: specs.PIDNamespace}, {Type: specs.NetworkNamespace, Path: "/ns/own"}},
			map[string]string{"kernel.msgmax": "9"}},
		{"containerd's", "", "", []specs.LinuxNamespace{{Type: specs.PIDNamespace}},
			map[string]string{"kernel.msgmax": "9"}},
	} {
		s := &specs.Spec{
			Linux: &specs.Linux{Namespaces: []specs.LinuxNamespace{
				{Type: specs.NetworkNamespace}, {Type: specs.PIDNamespace}}},
		}
		setNetwork(s, &runtime.Container{NetNS: test.netns, Sysctls: map[string]string{"kernel.msgmax": "9"}}, test.own)
		if !slices.Equal(s.Linux.Namespaces, test.want) || !maps.Equal(s.Linux.Sysctl, test.sysctl) {
			t.Errorf("%s: %+v %v", test.name, s.Linux.Namespaces, s.Linux.Sysctl)
		}
	}
}

func TestOOMKills(t *testing.T) {
	for text, want := range map[string]int{
		"oom_kill_disable 0\nunder_oom 0\noom_kill 2\n": 2, "low 0\nhigh 0\nmax 7\noom 1\noom_kill 1\n": 1,
		"oom_kill 0\n": 0,
		"":             0, "oom_kill x\n": 0,
	} {
		if got := oomKills([]byte(text)); got != want {
			t.Errorf("%q: %d", text, got)
		}
	}
}

func TestImageID(t *testing.T) {
	for ref, want := range map[string]bool{
		"sha256:ab": true, "abcdefabcdef": true, "abc": false, "cafe": false, "web": false, "sha256:": false,
		strings.Repeat("a", 65): false,
	} {
		if _, got := runtime.ImageID(ref); got != want {
			t.Errorf("%q: %v", ref, got)
		}
	}
}

func TestNamesToRemove(t *testing.T) {
	all := []images.Image{{Name: "docker.io/library/a:1"}, {Name: "docker.io/library/a:2"},
		{Name: "docker.io/library/a@sha256:x"}, {Name: "docker.io/library/b:1"}}
	for _, test := range []struct {
		name  string
		all   []images.Image
		every bool
		want  []string
	}{
		{"docker.io/library/a:1", all, false, []string{"docker.io/library/a:1"}},
		{"docker.io/library/b:1", all, false, []string{"docker.io/library/b:1"}},
		{"docker.io/library/b:1", all[3:], false, []string{"docker.io/library/b:1"}},
		{"docker.io/library/a:1", all, true, []string{all[0].Name, all[1].Name, all[2].Name, all[3].Name}},
	} {
		if got := namesToRemove(test.name, test.all, test.every); !slices.Equal(got, test.want) {
			t.Errorf("%s of %d: %q", test.name, len(test.all), got)
		}
	}
}

func TestArchiveName(t *testing.T) {
	for ref, want := range map[string]string{
		"latest": "", "v1.2": "", "web:1": "docker.io/library/web:1", "r.test/x": "r.test/x:latest", "UP:1": ""} {
		if got := archiveName(ref); got != want {
			t.Errorf("%q: %q", ref, got)
		}
	}
}

func TestRecords(t *testing.T) {
	cfg := Config{StateDir: t.TempDir(), Namespace: "x"}
	if err := cfg.complete(); err != nil {
		t.Fatal(err)
	}
	whole := &record{Spec: runtime.Container{ID: "a1", Env: []string{"A=b"}}, State: runtime.Created}
	if err := cfg.save(whole); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"b1.json": `{"Spec":{"ID":"c1"},"State":"created"}`, "d1.json": "", "e1.json.new": "{",
		"f1.json": `{"Spec":{"ID":"f1"},"State":"odd"}`,
	} {
		if err := os.WriteFile(filepath.Join(cfg.recordDir(), name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	found, damaged, err := cfg.records()
	if err != nil || len(found) != 1 || found["a1"] == nil || len(damaged) != 3 {
		t.Errorf("%v %v %v", found, damaged, err)
	}
	if _, damaged, err = cfg.records(); err != nil || len(damaged) != 0 {
		t.Errorf("damaged records are found again: %v %v", damaged, err)
	}
	for range 2 {
		if err := cfg.deleteRecord("a1"); err != nil {
			t.Error(err)
		}
	}
}

func TestRlimitsAndLimits(t *testing.T) {
	if got := rlimits([]runtime.Ulimit{{Name: "nofile", Soft: 5, Hard: 6}}); len(got) != 1 ||
		got[0].Type != "RLIMIT_NOFILE" ||
		got[0].Hard != 6 {
		t.Errorf("%+v", got)
	}
}

// TestRecreateKeepsWaitingClients: a client that attached before the start waits for the recreated container. It learns
// that this one is removed, although it began to wait before.
func TestRecreateKeepsWaitingClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Runtime{containers: map[string]*container{}}
		old, next := newContainer(record{}), newContainer(record{})
		a := newAttached(r, old)
		old.waiting = append(old.waiting, a)
		ended := make(chan error)
		go func() {
			_, _, err := a.Next()
			ended <- err
		}()
		synctest.Wait()
		old.handWaiting(next)
		r.unregister(next)
		if err := <-ended; !errors.Is(err, io.EOF) {
			t.Errorf("a container that never ran: %v", err)
		}
	})
}

// TestWaitingClientsLeave: nobody waits for the output of a container whose start hangs once the start is given up.
func TestWaitingClientsLeave(t *testing.T) {
	c := newContainer(record{})
	r := &Runtime{containers: map[string]*container{"": c}}
	a := newAttached(r, c)
	c.waiting = append(c.waiting, a)
	c.mu.Lock() // as Start does
	go r.EndWaiting("")
	select {
	case <-a.ended:
	case <-stall.Expiry(t, 10*time.Second):
		t.Error("it still waits")
	}
}

// TestCloseLeavesSlowClients: the runtime can be closed although nobody reads what an ended program has written.
func TestCloseLeavesSlowClients(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p := newProgram(&Runtime{ctx: ctx}, execProcess{}, nil)
	p.giving.Store(1)
	closed := make(chan struct{})
	go func() {
		p.awaitOutput(nil)
		close(closed)
	}()
	select {
	case <-closed:
	case <-stall.Expiry(t, 10*time.Second):
		t.Error("it still waits")
	}
}
