package containers

import (
	"fmt"
	"net"
	"strings"

	"shoal/control/api"
)

// CheckParent refuses a parent of a macvlan network that the host lacks. Docker makes a VLAN's link itself.
func CheckParent(name string) error {
	if _, err := net.InterfaceByName(name); err == nil {
		return nil
	}
	instead := "ip link lists those that it has"
	if link, vlan, is := strings.Cut(name, "."); is {
		instead = fmt.Sprintf("add the VLAN to the host's network settings, or run ip link add %s up link %s "+
			"type vlan id %s", name, link, vlan)
	}
	return api.Errorf(api.Invalid, "the parent %q of the macvlan network is no link of this host: %s",
		name, instead)
}
