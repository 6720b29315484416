package containers

import (
	"fmt"
	"net"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// CheckLinks refuses the options of a new network that do not fit the host's links.
func CheckLinks(d swarm.Driver) error {
	name := d.Options[api.BridgeNameOption]
	if _, err := net.InterfaceByName(name); err == nil {
		return api.Errorf(api.Conflict, "option %s: the interface %s already exists on this host: choose another name",
			api.BridgeNameOption, name)
	}
	return checkParent(d)
}

// checkParent refuses the parent of a network if the host lacks it. Docker makes a VLAN's link itself.
func checkParent(d swarm.Driver) error {
	name := d.Options[api.ParentOption]
	if _, err := net.InterfaceByName(name); err == nil || !api.HasParent(d.Name) {
		return nil
	}
	instead := "list the interfaces with ip link"
	if link, vlan, is := strings.Cut(name, "."); is {
		instead = fmt.Sprintf("add the VLAN to the host's network settings, or run ip link add %s up link %s "+
			"type vlan id %s", name, link, vlan)
	}
	return api.Errorf(api.Invalid, "the parent interface %q of the %s network does not exist on this host: %s",
		name, d.Name, instead)
}
