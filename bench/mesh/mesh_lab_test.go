//go:build lab

package main

import (
	"encoding/json"
	"errors"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"shoal/dataplane/socklb"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestMain lets the test binary play the roles of the program, because a site starts the running binary for them.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1][0] != '-' {
		main()
		return
	}
	m.Run()
}

// TestDockerSwarm checks the real swarm as far as a kernel without IPVS can: its tasks run, and the client task reaches
// the server on the other host at the task's own address.
func TestDockerSwarm(t *testing.T) {
	labtest.Features(t)
	o := options{bin: filepath.Dir(labtest.Program(t, "whoami.tar")), timeout: labtest.Within(time.Minute),
		dockerd: filepath.Join(labtest.Cache(t), "docker", "20.10")}
	need.Feature(t, "dockerd", findDockerd(o.dockerd))
	ctx := t.Context()
	r := &rig{site: newSite(ctx, t.TempDir(), 0)}
	defer func() {
		if err := errors.Join(r.dockerSwarm.down(ctx), r.site.down()); err != nil {
			t.Error(err)
		}
	}()
	r.site.lan()
	var err error
	if r.dockerSwarm, err = dockerSwarmUp(r.site, o); err != nil {
		t.Fatal(err)
	}
	far, err := r.dockerSwarmVirtualIP(serviceNamed("far"))
	if err != nil {
		t.Fatal(err)
	}
	tasks, err := lab.Running(ctx, r.dockerSwarm.nodes["h1"], "far", 1)
	if err != nil {
		t.Fatal(err)
	}
	own := netip.AddrPortFrom(tasks[0].NetworksAttachments[0].Addresses[0].Addr(), portServer)
	if err := far.client.listening(ctx, own, false, o.timeout); err != nil {
		t.Error(err)
	}
}

// TestShort: every contender answers, and the table is whole. How fast they are
// is not a test's business.
func TestShort(t *testing.T) {
	labtest.Features(t)
	_, missing := exec.LookPath("haproxy")
	need.Feature(t, "haproxy", missing)
	need.Feature(t, "socket-hooks", socklb.Probe(t.Context()))
	dockerd := filepath.Join(labtest.Cache(t), "docker", "20.10")
	need.Feature(t, "dockerd", findDockerd(dockerd))
	out := t.TempDir()
	program := labtest.Program(t, "mesh")
	text, err := exec.CommandContext(t.Context(), program, "-short", "-bin", filepath.Dir(program), "-out", out,
		"-dockerd", dockerd, "-patience", labtest.Within(time.Minute).String()).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	raw, err := os.ReadFile(filepath.Join(out, "mesh.json"))
	if err != nil {
		t.Fatal(err)
	}
	var r report
	if err := json.Unmarshal(raw, &r); err != nil {
		t.Fatal(err)
	}
	contenders := map[string]int{}
	for _, s := range r.Scenarios {
		contenders[s.Name] = len(s.Contenders)
	}
	want := map[string]int{"vip-local": 8, "vip-remote": 9, "port-local": 7, "port-remote": 7, "port-ipv6": 5,
		"port-udp": 5, "services": 6, runOutside: 4, runLoopback: 4}
	if hasWireGuard() {
		want["encrypted"] = 3
	}
	if hasIPVS() {
		for _, name := range swarmScenarios {
			want[name]++
		}
	}
	if len(r.Targets) != len(targets) {
		t.Errorf("the report has %d of %d targets", len(r.Targets), len(targets))
	}
	if !maps.Equal(contenders, want) || len(r.Goals) != 2*len(aims) {
		t.Errorf("contenders %v, want %v; %d of %d aims", contenders, want, len(r.Goals), 2*len(aims))
	}
	for _, name := range []string{"mesh.md", "mesh.svg"} {
		if _, err := os.Stat(filepath.Join(out, name)); err != nil {
			t.Error(err)
		}
	}
	left, err := filepath.Glob(filepath.Join(netnsDir, prefix+"*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
	t.Logf("%s", text)
}
