//go:build lab

package netns

import (
	"os/exec"
	"slices"
	"testing"
)

func TestLabSysctlsFollowValuesAndInterfaces(t *testing.T) {
	path := namespace(t, t.TempDir(), "sysctls")
	var s Sysctls
	defer s.Close()
	const add = "ip link add br0 type bridge; sysctl net.ipv4.conf.br0.arp_ignore="
	for _, step := range []struct {
		script string
		want   []string
		enters bool
	}{
		{"sysctl net.ipv4.ip_default_ttl=100", []string{"100", ""}, true},
		{add + "1", []string{"100", "1"}, true},
		{"sysctl net.ipv4.ip_default_ttl=7", []string{"7", "1"}, false},
		{"ip link del br0; " + add + "2", []string{"7", "2"}, true},
		{"ip link del br0", []string{"7", ""}, true},
	} {
		if out, err := exec.Command("nsenter", "--net="+path, "sh", "-ec", step.script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", step.script, err, out)
		}
		entered := false
		enter := func(f func() error) error {
			entered = true
			return Do(path, f)
		}
		got, err := s.Read([]string{"net/ipv4/ip_default_ttl", "net/ipv4/conf/br0/arp_ignore"}, enter)
		if err != nil || !slices.Equal(got, step.want) || entered != step.enters {
			t.Errorf("after %q: read %q, entered the namespace: %t, error: %v", step.script, got, entered, err)
		}
	}
}
