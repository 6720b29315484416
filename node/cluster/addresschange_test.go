package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

func TestFollowAddresses(t *testing.T) {
	host := func(eth0 ...string) hostLinks {
		return hostLinks{
			{Name: "eth0", Up: true, Addrs: addrs(eth0...)},
			{Name: "docker0", Up: true, Inner: true, Addrs: addrs("172.17.0.1")},
		}
	}
	const moved, fixed, waiting = "0.0.0.0:2377 192.0.2.9:2377 192.0.2.9", "fixed address", "has no other address"
	for _, tt := range []struct {
		name    string
		options AddrOptions
		now     hostLinks
		want    string // the listen, advertise and data path addresses, or part of the error
	}{
		{"interface", AddrOptions{Advertise: "eth0"}, host("192.0.2.9"), moved},
		{"chosen by Shoal", AddrOptions{}, host("192.0.2.9"), moved},
		{"listen interface", AddrOptions{Listen: "eth0:99"}, host("192.0.2.9"), "192.0.2.9:99 192.0.2.9:99 192.0.2.9"},
		{"additional address", AddrOptions{Advertise: "eth0"}, host("192.0.2.9", "192.0.2.1"),
			"0.0.0.0:2377 192.0.2.1:2377 192.0.2.1"},
		{"data path interface", AddrOptions{Advertise: "172.17.0.1", DataPath: "eth0"}, host("192.0.2.9"),
			"0.0.0.0:2377 172.17.0.1:2377 192.0.2.9"},
		{"private address behind NAT", AddrOptions{Listen: "eth0", Advertise: "203.0.113.1"}, host("192.0.2.9"),
			"192.0.2.9:2377 203.0.113.1:2377 203.0.113.1"},
		{"private address chosen by Shoal", AddrOptions{Advertise: "203.0.113.1"}, host("192.0.2.9"),
			"0.0.0.0:2377 203.0.113.1:2377 203.0.113.1"},
		{"NAT stays on its interface", AddrOptions{Advertise: "203.0.113.1"},
			hostLinks{{Name: "eth0", Up: true}, {Name: "eth1", Up: true, Addrs: addrs("10.0.0.5")}}, waiting},
		{"fixed address", AddrOptions{Advertise: "192.0.2.1"}, host("192.0.2.9"), fixed},
		{"fixed data path", AddrOptions{Advertise: "eth0", DataPath: "192.0.2.1"}, host("192.0.2.9"), fixed},
		{"a lost address is not NAT", AddrOptions{Listen: "eth0", Advertise: "192.0.2.1"}, host("192.0.2.9"), fixed},
		{"only IPv6 so far", AddrOptions{Advertise: "eth0"}, host("fd00::1"), waiting},
		{"only link-local so far", AddrOptions{Advertise: "eth0"}, host("169.254.3.4"), waiting},
		{"no interface yet", AddrOptions{Advertise: "eth0"}, host()[1:], waiting},
	} {
		t.Run(tt.name, func(t *testing.T) {
			state, err := host("192.0.2.1").choose(tt.options)
			if err != nil {
				t.Fatal(err)
			}
			state.Managers = []string{state.AdvertiseAddr, "192.0.2.200:2377"}
			next, err := tt.now.follow(state)
			if err != nil {
				if !errors.As(err, new(*addressError)) || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("the error is %v, want %q", err, tt.want)
				}
				return
			}
			if got := next.ListenAddr + " " + next.AdvertiseAddr + " " + next.DataPathAddr; got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
			if lost := tt.now.lost(next); lost.IsValid() {
				t.Errorf("the node still uses %s", lost)
			}
			if !slices.Equal(next.Managers, []string{next.AdvertiseAddr, "192.0.2.200:2377"}) {
				t.Errorf("the managers are %v", next.Managers)
			}
		})
	}
}

func TestRecoveryDoesNotTakeALostAddressForNAT(t *testing.T) {
	old := &State{ListenAddr: defaultListen, AdvertiseAddr: "203.0.113.1:2377", DataPathAddr: "203.0.113.1"}
	if state, err := recoveredAddresses(old, swarm.InitRequest{ListenAddr: "0.0.0.0"}); err == nil {
		t.Errorf("the node recovers with the private address %s", state.PrivateAddr)
	}
}

// Earlier releases stored no options, so the error must name the fix for the node's role.
func TestLostAddressNamesTheFix(t *testing.T) {
	const own, other = "192.0.2.77:2377", "192.0.2.78:2377"
	for _, tt := range []struct {
		role     swarm.NodeRole
		managers []string
		want     string
	}{
		{swarm.NodeRoleWorker, []string{other}, `run "docker swarm leave --force" and join again`},
		{swarm.NodeRoleManager, []string{own}, `run "docker swarm init --force-new-cluster`},
		{swarm.NodeRoleManager, []string{own, other}, "demote and remove the old node"},
	} {
		state := &State{Role: tt.role, Managers: tt.managers, AdvertiseAddr: own, DataPathAddr: "192.0.2.77"}
		if _, err := twoLinks().follow(state); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("a %s with the managers %v: the error is %v, want %q", tt.role, tt.managers, err, tt.want)
		}
	}
}
