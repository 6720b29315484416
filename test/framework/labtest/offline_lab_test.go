//go:build lab

package labtest

import (
	"net/http"
	"strings"
	"testing"

	"shoal/test/framework/lab"
)

// TestLabTriesNoPublicRegistry gives the host default routes to a link without a peer, and counts what it sends there
// or to a local DNS resolver.
func TestLabTriesNoPublicRegistry(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://192.0.2.9:3128") // the machine's own settings must not apply
	t.Setenv("NO_PROXY", "docker.io")
	l := Up(t, lab.Config{Hosts: 1, NoCluster: true, Dir: "/run/shoal-offline", Prefix: "soff", Subnet: "10.78.2.0/24"})
	h := l.Hosts()[0]
	shell := func(script string) string {
		out, err := h.Command(t.Context(), "sh", "-ec", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	shell(`ip link add sink up type bridge; ip -4 route add default dev sink; ip -6 route add default dev sink
		nft 'table inet offline { counter tried {}; chain out { type filter hook output priority -400
			oifname sink meta l4proto { tcp, udp } counter name tried drop; th dport 53 counter name tried drop; }; }'`)
	for _, image := range []string{"alpine", "registry.example.org/team/app"} {
		err := h.Call(t.Context(), http.MethodPost, "/images/create?tag=1&fromImage="+image, nil, nil)
		if err == nil || !strings.Contains(err.Error(), "cannot be reached") {
			t.Errorf("the pull of %s ended with %v", image, err)
		}
	}
	if counter := shell("nft list counter inet offline tried"); !strings.Contains(counter, "packets 0 ") {
		t.Errorf("the daemon tried to reach a registry: %s", counter)
	}
}
