package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/lb"
	"shoal/dataplane/lb/lbfake"
)

func TestMissingPolicyFeaturesAreReported(t *testing.T) {
	c := newCapabilities(lbfake.New())
	c.note(Unsupported{FrameFilter: errors.New("no bridge family"), ClientAddrs: errors.New("no marks")})
	missing := c.report().Missing
	if missing[api.MissingBridgeFilter] != "no bridge family" || missing[api.MissingClientAddrs] != "no marks" {
		t.Errorf("the node reports %v", missing)
	}
}

func TestCapabilities(t *testing.T) {
	balancer := lbfake.New()
	balancer.Unsupported = []lb.Algorithm{lb.LeastConn}
	c := newCapabilities(balancer)
	before := c.report()
	if !before.Known() || before.Balancer != "fake" || before.Kernel == "" {
		t.Errorf("found %+v", before)
	}
	if can, why := before.SupportsAlgorithm("lc"); can || why == "" {
		t.Errorf("lc: %t, %q", can, why)
	}
	if can, _ := before.SupportsAlgorithm("mh"); !can {
		t.Error("mh is missing")
	}
	if can, _ := (api.Capabilities{}).SupportsAlgorithm("lc"); !can {
		t.Error("a node that has not told is refused")
	}
	c.setConditions("b", problem.Conditions(problem.NodeBusy, "two"))
	c.setConditions("a", problem.Conditions(problem.NodeBusy, "one", "three"))
	c.setMissing("encryption", errors.New("no WireGuard"))
	if got := c.report(); !slices.Equal(got.Messages, []string{"one", "three", "two"}) ||
		got.Missing["encryption"] == "" {
		t.Errorf("after two tests: %+v", got)
	}
	if before.Missing["encryption"] != "" {
		t.Error("an earlier report changed")
	}
	c.setConditions("a", nil)
	c.setConditions("b", nil)
	if got := c.report(); !reflect.DeepEqual(got.Messages, before.Messages) {
		t.Errorf("messages that are no more: %q", got.Messages)
	}
}

func TestKernelVersions(t *testing.T) {
	for release, want := range map[string]bool{"6.7.0": true, "6.18.44-fc": true, "7.0-rc1": true,
		"6.1.0-49-amd64": false, "5.15.0": false, "": false, "6": false} {
		if got := isSince(release, 6, 7); got != want {
			t.Errorf("%q is since 6.7: %t, want %t", release, got, want)
		}
	}
}

// TestIPv6OfTheKernel: the reason names the setting that disables IPv6.
func TestIPv6OfTheKernel(t *testing.T) {
	if none, outside := ipv6Of(filepath.Join(t.TempDir(), "conf") + "/"); none == "" || outside != "" {
		t.Errorf("a kernel without IPv6: %q, %q", none, outside)
	}
	for _, row := range []struct{ all, byDefault, want string }{
		{"0", "0", ""}, {"1", "1", "net.ipv6.conf.all.disable_ipv6"}, {"0", "1", "net.ipv6.conf.default.disable_ipv6"},
	} {
		dir := t.TempDir() + "/"
		for links, value := range map[string]string{"all": row.all, "default": row.byDefault} {
			if err := os.MkdirAll(dir+links, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(dir+links+"/disable_ipv6", []byte(value+"\n"), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		none, outside := ipv6Of(dir)
		if none != "" || (outside == "") != (row.want == "") || !strings.Contains(outside, row.want) {
			t.Errorf("all %s, default %s: %q, %q", row.all, row.byDefault, none, outside)
		}
	}
}
