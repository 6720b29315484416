//go:build lab

package conformance

import (
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/overlay/fastpath"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestHost runs the scripts of testdata/host one after the other, on a host that is in no swarm when each begins.
func TestHost(t *testing.T) {
	t.Parallel()
	cli := clients(t)[0]
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-host", Prefix: "shst", Subnet: "10.88.7.0/24", Hosts: 1},
		"whoami.tar")
	makeStandalone(t, l)
	p := params(l, cli, map[string]string{
		"CLIENTS": filepath.Join(labtest.Cache(t), "clients"), "NETNS": l.Hosts()[0].Namespace,
	})
	setup := p.Setup
	p.Setup = func(env *testscript.Env) error {
		err := setup(env)
		env.Setenv("PATH", env.Getenv("BIN")+":"+env.Getenv("PATH"))
		return err
	}
	fastPath := need.Has(t, "fast-path", fastpath.Probe(t.Context()))
	p.Condition = func(string) (bool, error) { return fastPath, nil } // [fast-path]
	p.Dir = filepath.Join("testdata", "host")
	runInOrder(t, l, p, func() { makeStandalone(t, l) })
}

// makeStandalone removes the first host from its swarm, and adds the default route that identifies its uplink.
func makeStandalone(t *testing.T, l *lab.Lab) {
	t.Helper()
	h := l.Hosts()[0]
	if err := h.Call(t.Context(), "POST", "/swarm/leave?force=1", nil, nil); err != nil {
		t.Fatal(err)
	}
	route := h.Command(t.Context(), "ip", "route", "add", "default", "via", l.Outside().String())
	if out, err := route.CombinedOutput(); err != nil {
		t.Fatalf("add the default route: %v: %s", err, out)
	}
}
