package rtnl

import (
	"fmt"
	"io/fs"
	"maps"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/vxlan"
	"shoal/test/framework/need"
)

func TestHostLinks(t *testing.T) {
	need.Root(t)
	links, err := HostLinks()
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range links {
		if l.Loopback && (len(l.Addrs) == 0 || l.Addrs[0].String() != "127.0.0.1") {
			t.Errorf("%s has %v", l.Name, l.Addrs)
		}
	}
}

func TestInnerBridges(t *testing.T) {
	at := func(index, master int) netlink.LinkAttrs { return netlink.LinkAttrs{Index: index, MasterIndex: master} }
	got := innerOf([]netlink.Link{
		&netlink.Veth{LinkAttrs: at(6, 2)}, &netlink.Device{LinkAttrs: at(1, 0)},
		&netlink.Bridge{LinkAttrs: at(2, 0)}, // docker0 with a container
		&netlink.Bridge{LinkAttrs: at(3, 0)}, // the host's own, with its network card
		&netlink.Bridge{LinkAttrs: at(4, 0)}, // without ports
		&netlink.Device{LinkAttrs: at(7, 3)}, &netlink.Veth{LinkAttrs: at(8, 3)},
	})
	if !maps.Equal(got, map[int]bool{2: true, 4: true}) {
		t.Errorf("inner bridges %v, want 2 and 4", got)
	}
}

func TestDeletionsOfOneNamespaceGoTogether(t *testing.T) {
	a, b := vxlan.DelLink{LinkID: vxlan.LinkID{Namespace: "a"}}, vxlan.DelLink{LinkID: vxlan.LinkID{Namespace: "b"}}
	for _, c := range []struct {
		ops  []vxlan.Op
		want int
	}{
		{[]vxlan.Op{a}, 1},
		{[]vxlan.Op{a, a, a}, 3},
		{[]vxlan.Op{a, a, b, a}, 2},
		{[]vxlan.Op{a, vxlan.DelNamespace{Path: "a"}, a}, 1},
	} {
		if got := deletions(c.ops); got != c.want {
			t.Errorf("%v: %d together, want %d", c.ops, got, c.want)
		}
	}
}

func TestGoneIsSuccessOfADeletion(t *testing.T) {
	for _, err := range []error{nil, fs.ErrNotExist, unix.ESRCH, unix.ENODEV, unix.EADDRNOTAVAIL,
		fmt.Errorf("x: %w", netlink.LinkNotFoundError{})} {
		if ignoreMissing(err) != nil {
			t.Errorf("%v is no success", err)
		}
	}
	for _, err := range []error{unix.EPERM, unix.EBUSY, unix.EINVAL} {
		if ignoreMissing(err) == nil {
			t.Errorf("%v is a success", err)
		}
	}
}
