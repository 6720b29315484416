//go:build lab

package upgrade

import (
	"testing"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// upgradeRate is the number of requests and lookups a second.
const upgradeRate = 200

// TestUpgrade upgrades a cluster under load, node by node, from released versions to this one. No request may fail,
// and no task that had ended may run again.
func TestUpgrade(t *testing.T) {
	labtest.Features(t)
	for _, v := range labtest.LiveReleases() {
		name := v.Commit[:7]
		if v == labtest.Releases[len(labtest.Releases)-1] {
			name = "newest" // make check selects it
		}
		t.Run(name, func(t *testing.T) { upgradeFrom(t, v) })
	}
}

func upgradeFrom(t *testing.T, old labtest.Release) {
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-upgrade", Prefix: "upg", Subnet: "10.78.9.0/24",
		Shoald: old.Daemon(t)}, "whoami.tar")
	for _, h := range l.Hosts()[1:] { // the oldest version gets no images from other nodes
		if err := h.LoadImage(t.Context(), labtest.Program(t, "whoami.tar")); err != nil {
			t.Fatal(err)
		}
	}
	client := netctl(labtest.Program(t, "netctl"))
	figures, err := upgrade(t.Context(), l, labtest.Program(t, "shoald"), client, old.Jobs)
	for _, f := range figures {
		t.Attr(f.name, f.text)
	}
	if err == nil {
		err = client.standbysWork(t.Context(), l.Hosts()[0])
	}
	if err != nil {
		t.Fatal(err)
	}
}
