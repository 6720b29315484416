package main

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/pflag"
)

// updateRequest returns the body of the request that "service update" sends for a service in a mode.
func updateRequest(t *testing.T, mode string, flags ...string) (string, error) {
	t.Helper()
	d := &daemon{status: http.StatusOK, answer: `{"ID":"web","Spec":{"Mode":{"` + mode + `":{}},
		"TaskTemplate":{"ContainerSpec":{"Image":"app","Healthcheck":{"Test":["NONE"],"Retries":1}}}}}`}
	_, err := d.netctl(t, append([]string{"service", "update", "--detach", "web"}, flags...)...)
	return d.body, err
}

func TestServiceUpdateAppliesEverySetting(t *testing.T) {
	docker, err := command.NewDockerCli()
	if err != nil {
		t.Fatal(err)
	}
	// --log-opt requires --log-driver. The other flags are not part of the specification.
	exempt := []string{"log-opt", "detach", "quiet", "no-resolve-image", "rollback", "with-registry-auth"}
	changesRequest := func(mode, flag string) bool {
		unchanged, err := updateRequest(t, mode)
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc([]string{"7", "7s", "true", "file://spec"}, func(value string) bool {
			body, err := updateRequest(t, mode, "--"+flag+"="+value)
			return err == nil && body != unchanged
		})
	}
	subcommand(serviceCommand(docker), "update").Flags().VisitAll(func(f *pflag.Flag) {
		editsList := strings.HasSuffix(f.Name, "-add") || strings.HasSuffix(f.Name, "-rm")
		if !editsList && !slices.Contains(exempt, f.Name) &&
			!changesRequest("Replicated", f.Name) && !changesRequest("ReplicatedJob", f.Name) {
			t.Errorf("--%s has no effect", f.Name)
		}
	})
}

func TestServiceUpdateOfConcurrencyAndStartInterval(t *testing.T) {
	for _, tt := range []struct{ mode, flags, want, wantErr string }{
		{"ReplicatedJob", "--max-concurrent 3", `"ReplicatedJob":{"MaxConcurrent":3}`, ""},
		{"Replicated", "--max-concurrent 3", "", "replicated-job mode"},
		{"Replicated", "--health-start-interval 1ms", `"Healthcheck":{"StartInterval":1000000,"Retries":1}`, ""},
		{"Replicated", "--health-start-interval 1ms --health-cmd up", `["CMD-SHELL","up"],"StartInterval":1000000`, ""},
		{"Replicated", "--health-start-interval 1ms --no-healthcheck", "", "conflicts"},
	} {
		body, err := updateRequest(t, tt.mode, strings.Fields(tt.flags)...)
		if tt.wantErr == "" && (err != nil || !strings.Contains(body, tt.want)) {
			t.Errorf("%s: got %s and %v, want %s", tt.flags, body, err, tt.want)
		}
		if tt.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tt.wantErr) || body != "") {
			t.Errorf("%s: got %s and %v, want no update and the error %q", tt.flags, body, err, tt.wantErr)
		}
	}
}
