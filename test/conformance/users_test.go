//go:build lab

package conformance

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestUsers runs the scripts of testdata/users on two managers that answer other machines.
func TestUsers(t *testing.T) {
	t.Parallel()
	cli := clients(t)[0]
	cfg := lab.Config{Dir: "/run/usr-conf", Prefix: "usr", Subnet: "10.92.0.0/24", Hosts: 2, RemoteAPI: true}
	l := labtest.Up(t, cfg, "whoami.tar")
	p := params(l, cli, map[string]string{"AUTHORITY": cfg.Dir})
	p.Cmds["as"], p.Cmds["token"] = as, token
	p.Dir = filepath.Join("testdata", "users")
	runInOrder(t, l, p, func() {})
	t.Run("forward", func(t *testing.T) { testForward(t, l) })
}

// as DIRECTORY ADDRESS makes docker and netctl ask the manager at the address, with the files in the directory.
func as(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: as DIRECTORY ADDRESS")
	}
	ts.Setenv("DOCKER_HOST", "tcp://"+args[1]+":2376")
	ts.Setenv("DOCKER_TLS_VERIFY", "1")
	ts.Setenv("DOCKER_CERT_PATH", ts.MkAbs(args[0]))
}

// token DIRECTORY makes a directory for docker --config, which sends the token that the last command has printed.
func token(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: token DIRECTORY")
	}
	config := fmt.Appendf(nil, `{"HttpHeaders": {"Shoal-Token": %q}}`, strings.TrimSpace(ts.ReadFile("stdout")))
	ts.Check(os.Mkdir(ts.MkAbs(args[0]), 0o700))
	ts.Check(os.WriteFile(filepath.Join(ts.MkAbs(args[0]), "config.json"), config, 0o600))
}
