//go:build lab

package conformance

import (
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/overlay/fastpath"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestHost runs the scripts of testdata/host one after the other, on a host that is in no swarm when each begins.
func TestHost(t *testing.T) {
	t.Parallel()
	cli := clients(t)[0]
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-host", Prefix: "shst", Subnet: "10.88.7.0/24", Hosts: 1},
		"whoami.tar")
	if err := l.Hosts()[0].Call(t.Context(), "POST", "/swarm/leave?force=1", nil, nil); err != nil {
		t.Fatal(err)
	}
	if out, err := l.Hosts()[0].Command(t.Context(), "ip", "route", "add", "default", "via", l.Outside().String()).
		CombinedOutput(); err != nil { // it tells by which link clients come
		t.Fatalf("%v: %s", err, out)
	}
	p := params(l, cli, map[string]string{
		"CLIENTS": filepath.Join(labtest.Cache(t), "clients"), "NETNS": l.Hosts()[0].Namespace,
	})
	setup := p.Setup
	p.Setup = func(env *testscript.Env) error {
		err := setup(env)
		env.Setenv("PATH", env.Getenv("BIN")+":"+env.Getenv("PATH"))
		return err
	}
	p.Condition = func(string) (bool, error) { return fastpath.Probe(t.Context()) == nil, nil } // [fast-path]
	p.Dir = filepath.Join("testdata", "host")
	testscript.RunT(labtest.OneByOne{T: t}, p)
}
