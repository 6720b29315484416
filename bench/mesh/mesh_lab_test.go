//go:build lab

package main

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"shoal/dataplane/socklb"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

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
