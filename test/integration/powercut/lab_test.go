//go:build lab

package powercut

import (
	"os"
	"testing"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// TestPowerCuts is the short form of `figures powercut`: a manager and a worker of four
// hosts lose their power together, then one manager that is alone.
func TestPowerCuts(t *testing.T) {
	for _, disk := range lab.Disks {
		t.Run(disk, func(t *testing.T) {
			need.Feature(t, disk, lab.HaveDisk(disk))
			t.Run("of many", func(t *testing.T) {
				l := labtest.Up(t, lab.Config{
					Hosts: 4, Disk: disk, Dir: "/run/shoal-cuts", Prefix: "cuts", Subnet: "10.97.3.0/24"},
					"whoami.tar")
				cut(t, l, "h2", "h4")
			})
			t.Run("alone", func(t *testing.T) {
				l := labtest.Up(t, lab.Config{
					Hosts: 1, Disk: disk, Dir: "/run/shoal-cuts", Prefix: "cuts", Subnet: "10.97.3.0/24"},
					"whoami.tar")
				cut(t, l, "h1")
			})
		})
	}
}

func cut(t *testing.T, l *lab.Lab, names ...string) {
	t.Helper()
	var hosts []lab.Host
	for _, name := range names {
		h, err := l.Host(name)
		if err != nil {
			t.Fatal(err)
		}
		hosts = append(hosts, h)
	}
	if err := Run(t.Context(), l, hosts, 2, os.Stderr); err != nil {
		t.Error(err)
	}
}
