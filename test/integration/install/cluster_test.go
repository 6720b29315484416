//go:build lab

package install

import (
	"path/filepath"
	"testing"

	"shoal/test/framework/servers"
)

// TestLabCluster runs three tests on one cluster, because servers are expensive to boot and to install. Each test
// leaves three managers without services. The later tests also run alone, because they start with netctl install,
// which accepts empty servers and an existing cluster.
func TestLabCluster(t *testing.T) {
	packages := filepath.Dir(servers.CompletePackage(t))
	shared := newOperator(t, "10.94.61", 4)
	run := func(name string, count int, test func(o operator, packages string)) {
		passed := t.Run(name, func(t *testing.T) {
			test(operator{Group: shared.Group, Hosts: shared.Hosts[:count], t: t, home: t.TempDir()}, packages)
		})
		if !passed {
			t.FailNow() // the cluster may be in any state
		}
	}
	run("install", 4, testInstall)
	run("first_year", 3, testFirstYear)
	run("project", 3, testProject)
}
