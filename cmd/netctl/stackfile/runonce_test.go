package stackfile

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// In a project, a service that another service awaits is retried only if its own keys request that.
func TestAwaitedServiceRunsOnce(t *testing.T) {
	for keys, want := range map[string]swarm.RestartPolicyCondition{"": "none", "deploy: {replicas: 1}": "none",
		"restart: 'no'": "none", "restart: on-failure": "on-failure", "restart: always": "",
		"deploy: {restart_policy: {condition: any}}": "any", "deploy: {mode: replicated}": "",
		"deploy: {mode: replicated-job}": ""} {
		for _, dependants := range [][]string{{"a"}, {"z"}, {"a", "z"}} {
			text := "services:\n  job: {image: x, " + keys + "}\n"
			for _, name := range dependants {
				text += fmt.Sprintf("  %s: {image: x, depends_on: {job: {condition: %s}}}\n", name,
					"service_completed_successfully")
			}
			c := newInstalled()
			notes, err := c.run(t, Source{Name: "shop", Project: true, Files: []string{"-"}}, text, BuildOptions{})
			if err != nil {
				t.Fatal(err)
			}
			policy := as[swarm.ServiceSpec](t, c.services["shop_job"]).TaskTemplate.RestartPolicy
			got := cmp.Or(policy, &swarm.RestartPolicy{}).Condition
			if got != want || strings.Contains(notes, "overrides") {
				t.Errorf("%sthe restart condition is %q, want %q\n%s", text, got, want, notes)
			}
		}
	}
}
