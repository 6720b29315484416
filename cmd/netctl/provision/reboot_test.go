package provision

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	docker "github.com/moby/moby/client"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
)

// fakeSSH runs the remote command in the directory of the destination.
const fakeSSH = `#!/bin/sh
case " $* " in *" -G "* | *" -O "*) exit 1 ;; esac
while [ "$1" != -- ]; do shift; done
cd "$MACHINES/$2" || exit
case $3 in *uid=*) echo uid=0 ;; *) eval "$3" ;; esac
`

// fakeSteps replace the parts of server.sh that require systemd or shoald.
const fakeSteps = `
step_facts() { printf '%s\n' state running "hostname ${PWD##*/}"; }
step_api() { exec 3<>"/dev/tcp/127.0.0.1/$(<port)"; cat <&3 & cat >&3; kill $!; }
`

// fakeReboot takes no time, so the tests need no timeout. It locks the manager.
const fakeReboot = "systemctl() { printf x >>reboots; touch locked; rm run/netctl*; }\n"

// machines are three managers with autolock, whose servers run server.sh in temporary directories.
type machines struct {
	*testing.T
	dir     string
	cluster cluster
	options UpgradeOptions
	// interrupt receives the name of a locked manager, and reports whether the command was interrupted.
	interrupt atomic.Pointer[func(name string) bool]
}

func newMachines(t *testing.T) *machines {
	m := &machines{T: t, dir: t.TempDir()}
	m.cluster, _ = threeManagers(t)
	m.cluster.Spec.EncryptionConfig.AutoLockManagers = true
	m.write("ssh", fakeSSH)
	t.Setenv("MACHINES", m.dir)
	t.Setenv("PATH", m.dir+":"+os.Getenv("PATH"))
	original := script
	t.Cleanup(func() { script = original })
	script = fakeReboot + strings.NewReplacer("/var/cache/shoal", "cache", "/run/netctl", "run/netctl",
		`"step_$1"`, fakeSteps+`"step_$1"`).Replace(script)
	saved := map[string]string{}
	for i, n := range m.cluster.nodes {
		m.cluster.nodes[i].Description = api.WithVersion(n.Description, api.ProtocolVersion)
		daemon := httptest.NewServer(m.serve(n))
		t.Cleanup(daemon.Close)
		saved[n.ID] = nameOf(n)
		m.write(nameOf(n)+"/port", fmt.Sprint(daemon.Listener.Addr().(*net.TCPAddr).Port))
		m.write(nameOf(n)+"/run/other", "")
		transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
			return net.Dial("tcp", daemon.Listener.Addr().String())
		}}
		engine, err := docker.New(docker.WithHost("http://shoal"),
			docker.WithHTTPClient(&http.Client{Transport: transport}))
		if err != nil {
			t.Fatal(err)
		}
		m.options.Cluster = Daemon{Docker: engine, Shoal: client.Client{Transport: transport}}
	}
	m.options.Saved = func(string) (map[string]string, error) { return saved, nil }
	return m
}

func (m *machines) write(name, content string) {
	name = filepath.Join(m.dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		m.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(content), 0o700); err != nil {
		m.Fatal(err)
	}
}

func (m *machines) has(name string) bool {
	_, err := os.Stat(filepath.Join(m.dir, name))
	return err == nil
}

func (m *machines) serve(self swarm.Node) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var response any = struct{}{}
		switch path.Base(r.URL.Path) {
		case "info":
			info := swarm.Info{NodeID: self.ID, LocalNodeState: swarm.LocalNodeStateActive}
			if m.has(nameOf(self) + "/locked") {
				info = swarm.Info{LocalNodeState: swarm.LocalNodeStateLocked}
			}
			response = system.Info{Swarm: info}
		case "unlock":
			if (*m.interrupt.Load())(nameOf(self)) {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			if err := os.Remove(filepath.Join(m.dir, nameOf(self), "locked")); err != nil {
				m.Error(err)
			}
		case "swarm":
			response = m.cluster.Swarm
		case "nodes":
			var nodes []swarm.Node
			for _, n := range m.cluster.nodes {
				if m.has(nameOf(n) + "/locked") {
					n.Status.State = swarm.NodeStateDown
				}
				nodes = append(nodes, n)
			}
			response = nodes
		case "services":
			status := &swarm.ServiceStatus{DesiredTasks: 1, RunningTasks: 1}
			if m.has("task-lost") {
				status.RunningTasks = 0
			}
			response = []swarm.Service{{ID: "db", ServiceStatus: status}}
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response) // the client may have been interrupted
	}
}

// reboot runs the command, and interrupts it when it tries to unlock the manager named interruptAt.
func (m *machines) reboot(interruptAt string, names ...string) error {
	ctx, cancel := context.WithCancel(m.Context())
	defer cancel()
	m.interrupt.Store(new(func(name string) bool {
		if name == interruptAt {
			cancel()
		}
		return name == interruptAt
	}))
	return Reboot(ctx, Config{Out: io.Discard}, m.options, names, false)
}

// expectReboots compares the number of reboots of each server.
func (m *machines) expectReboots(err error, want string) {
	m.Helper()
	got := ""
	for _, n := range m.cluster.nodes {
		marks, _ := os.ReadFile(filepath.Join(m.dir, nameOf(n), "reboots")) // it is missing before the first reboot
		got += fmt.Sprint(len(marks))
	}
	if err != nil || got != want {
		m.Fatalf("the servers have rebooted %s times, want %s: %v", got, want, err)
	}
}

func TestRepeatedRebootContinues(t *testing.T) {
	for _, name := range []string{"h1", "h2", "h3"} {
		t.Run(name, func(t *testing.T) {
			m := newMachines(t)
			expectError(t, m.reboot(name), "interrupted")
			m.expectReboots(m.reboot(""), "111")
		})
	}
}

func TestRebootContinuesOnlyTheSameRecentUnfinishedCommand(t *testing.T) {
	m := newMachines(t)
	interrupt := func(names ...string) {
		expectError(t, m.reboot("h1", names...), "interrupted")
		if err := os.Remove(filepath.Join(m.dir, "h1/locked")); err != nil {
			t.Fatal(err)
		}
	}
	m.expectReboots(m.reboot("", "h1"), "100")
	m.expectReboots(m.reboot("", "h1"), "200")
	interrupt("h1", "h2")
	m.expectReboots(m.reboot("", "h1"), "400")
	interrupt("h1")
	old := time.Now().Add(-25 * time.Hour)
	if err := os.Chtimes(filepath.Join(m.dir, "h1/cache/reboot"), old, old); err != nil {
		t.Fatal(err)
	}
	m.expectReboots(m.reboot("", "h1"), "600")
}

func TestRepeatedRebootWaitsForTheTasksFromBefore(t *testing.T) {
	m := newMachines(t)
	expectError(t, m.reboot("h1"), "interrupted")
	m.write("task-lost", "")
	expectError(t, m.reboot(""), "runs only 0 of 1 tasks")
	m.expectReboots(nil, "100")
}
