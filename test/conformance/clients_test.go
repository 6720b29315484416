//go:build lab

package conformance

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestClients runs programs that people point at a swarm, unmodified, each in a script of its own.
func TestClients(t *testing.T) {
	t.Parallel()
	cache := labtest.Cache(t)
	image := filepath.Join(cache, "stacks", "prometheus.tar")
	for _, file := range []string{image, filepath.Join(cache, "clients", "go", "goclient")} {
		if _, err := os.Stat(file); err != nil {
			need.Feature(t, "docker-clients", fmt.Errorf("%w: test/tools/setup/packages conformance makes it", err))
		}
	}
	cli := clients(t)[0]
	rules, err := filepath.Abs("../../packaging/prometheus")
	token := filepath.Join(t.TempDir(), "token")
	if err := errors.Join(err, os.WriteFile(token, []byte("scrape-token\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	l := labtest.Up(t, lab.Config{
		Dir: "/run/shoal-clients", Prefix: "sclt", Subnet: "10.89.0.0/24", Images: []string{image},
		DaemonFlags: []string{"--metrics-addr", "0.0.0.0:9323", "--metrics-token-file", token},
	}, "whoami.tar", "whoami-v2.tar")
	p := params(l, cli, map[string]string{
		"CLIENTS": filepath.Join(cache, "clients"), "STATE": l.Hosts()[0].State, "PATIENCE": "2m", "RULES": rules,
	})
	p.Dir = filepath.Join("testdata", "clients")
	setup := p.Setup
	p.Setup = func(env *testscript.Env) error {
		env.Values[testKey{}] = env.T()
		env.Setenv("HOME", env.WorkDir) // some of the programs write into it
		return setup(env)
	}
	p.Cmds["needs"] = needs
	if !t.Run("all", func(t *testing.T) { testscript.Run(t, p) }) {
		labtest.Reset(t, l)
	}
	t.Run("newest", func(t *testing.T) {
		newer := filepath.Join(cache, "clients", "conda", "bin")
		_, err := exec.LookPath(filepath.Join(newer, "docker-compose"))
		need.Feature(t, "newest-compose", err)
		p.Dir, p.Files = "", []string{filepath.Join(p.Dir, "compose.txtar")}
		older := p.Setup
		p.Setup = func(env *testscript.Env) error {
			err := older(env)
			env.Setenv("PATH", newer+":"+env.Getenv("PATH"))
			return err
		}
		testscript.Run(t, p)
	})
	nothingLeft(t, l)
}

// testKey is the key of a script's own test among its values.
type testKey struct{}

// needs PROGRAM skips the script if the program, which no package of Debian has, is neither in PATH nor among those
// that test/tools/setup/packages has fetched.
func needs(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: needs PROGRAM")
	}
	path, err := exec.LookPath(args[0])
	for _, dir := range []string{".", "go", filepath.Join("conda", "bin")} {
		if err != nil {
			path, err = exec.LookPath(filepath.Join(ts.Getenv("CLIENTS"), dir, args[0]))
		}
	}
	need.Feature(ts.Value(testKey{}).(testing.TB), args[0], err)
	ts.Setenv("PROGRAM", path)
}
