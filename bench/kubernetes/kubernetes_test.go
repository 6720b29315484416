package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// TestManifests checks that the text templates produce valid YAML, with each option at the level where Kubernetes
// reads it.
func TestManifests(t *testing.T) {
	for want, s := range map[string]service{
		"":                          {},
		"lifecycle readinessProbe":  {tuned: true},
		"nodeName":                  {node: "h2"},
		"topologySpreadConstraints": {spread: true},
	} {
		manifests := make(chan []byte, 2)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // a truncated manifest fails below
			manifests <- body
		}))
		s.revision = 1
		err := kubernetes{client: server.Client(), url: server.URL}.create(t.Context(), new(bench).define(s))
		server.Close()
		if err != nil {
			t.Fatal(err)
		}
		var deployment struct {
			Spec struct{ Template struct{ Spec map[string]any } }
		}
		var nodePort struct {
			Spec struct{ Ports []map[string]int }
		}
		err = errors.Join(yaml.Unmarshal(<-manifests, &deployment), yaml.Unmarshal(<-manifests, &nodePort))
		if err != nil {
			t.Fatal(err)
		}
		pod := deployment.Spec.Template.Spec
		container := pod["containers"].([]any)[0].(map[string]any)
		always := []string{"automountServiceAccountToken", "dnsPolicy", "containers", "name", "image",
			"imagePullPolicy"}
		options := slices.DeleteFunc(append(slices.Sorted(maps.Keys(pod)), slices.Sorted(maps.Keys(container))...),
			func(key string) bool { return slices.Contains(always, key) })
		if strings.Join(options, " ") != want || container["image"] != "shoal/whoami:v2" {
			t.Errorf("%+v: the pod is %v, want the options %q", s, pod, want)
		}
		if got := fmt.Sprint(nodePort.Spec.Ports); got != "[map[nodePort:30001 port:80]]" {
			t.Errorf("%+v: the ports are %s", s, got)
		}
	}
}

func TestProcessesSkipsWhatHasEnded(t *testing.T) {
	root := t.TempDir()
	const aboveLargestPID = 1<<22 + 1
	nested := filepath.Join(root, "pods", "web")
	if err := errors.Join(os.MkdirAll(nested, 0o755), os.WriteFile(filepath.Join(nested, "cgroup.procs"),
		fmt.Appendf(nil, "%d\n%d\n", aboveLargestPID, os.Getpid()), 0o600)); err != nil {
		t.Fatal(err)
	}
	names, err := processes(filepath.Join(root, "removed"), root)
	if err != nil || len(names) != 1 || names[os.Getpid()] == "" {
		t.Errorf("processes returns %v, %v, want only this process", names, err)
	}
}
