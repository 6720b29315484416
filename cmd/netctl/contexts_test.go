package main

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/flags"

	"shoal/cmd/netctl/provision"
)

func TestContextMovesToAnotherManager(t *testing.T) {
	docker, err := command.NewDockerCli(command.WithCombinedStreams(io.Discard))
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(err)
	defer config.SetDir(config.Dir())
	must(docker.Initialize(&flags.ClientOptions{ConfigDir: t.TempDir(), Context: "default"}))
	installed := provision.Installed{ClusterID: "c", Servers: map[string]string{"n1": "root@h1", "n2": "root@h2"}}
	must(saveCluster(docker, loadCluster(docker, "shoal"), installed, managerURL("root@h1")))
	for id, want := range map[string]string{"n1": "shoal", "n2": "", "n3": ""} {
		if names, err := contextsOn(t.Context(), docker, "c", id); err != nil || strings.Join(names, " ") != want {
			t.Errorf("the contexts on %s are %v (error: %v)", id, names, err)
		}
	}

	manager := httptest.NewServer(&daemon{answer: "{}"})
	defer manager.Close()
	host := "tcp://" + manager.Listener.Addr().String()
	must(saveCluster(docker, loadCluster(docker, "shoal"), installed, strings.Replace(host, "127.0.0.1", "h1", 1)))
	must(moveContext(t.Context(), docker, "shoal", installed, "127.0.0.1"))
	_, endpoint, err := readContext(docker, "shoal")
	if endpoint.Host != host || loadCluster(docker, "shoal").ID != "c" {
		t.Errorf("the context connects to %s (error: %v)", endpoint.Host, err)
	}
}
