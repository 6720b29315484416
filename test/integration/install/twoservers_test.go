//go:build lab

package install

import (
	"fmt"
	"path/filepath"
	"testing"

	"shoal/test/framework/labtest"
	"shoal/test/framework/servers"
)

// TestLabTwoServers loses the first of two servers, which is the leader and stores the database.
func TestLabTwoServers(t *testing.T) {
	packages := filepath.Dir(servers.CurrentPackage(t))
	o := newOperator(t, "10.94.63", 2)
	first, second := o.Hosts[0], o.Hosts[1]
	const roles = "node ls --format {{.Hostname}},{{.Status}},{{.ManagerStatus}}"
	const file = "/var/lib/shoal/volumes/data/_data/row"
	recovery := "install --recover --yes root@" + second
	o.succeeds(fmt.Sprintf("install --packages %s root@%s root@%s", packages, first, second),
		"(?s)server2 is the standby manager.*--recover root@"+second+".*Nodes: 2, managers: 2")
	o.succeeds(roles, `^server1,Ready,Leader\nserver2,Ready,Reachable\n$`)
	o.succeeds("load -i "+labtest.Program(t, "whoami.tar"), "Loaded")
	o.on(second, "netctl node update --availability pause server2")
	o.succeeds("service create -q --no-resolve-image --name db --mount source=data,target=/data "+
		"shoal/whoami:latest", "")
	o.succeeds("node update --availability active server2", "")
	o.on(first, "echo saved > "+file)
	o.awaits("volume ls --all-nodes", `server2 .*standby`)
	o.succeeds("volume sync data", "contains all writes")
	o.awaits("status", "(?i)no problems")

	if err := o.PowerOff(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	o.succeeds(recovery, "(?s)now use the context.*active copy of data is now on server2")
	o.on(second, "grep saved "+file)
	o.succeeds("service ps --filter desired-state=running --format {{.Node}},{{.CurrentState}} db",
		`^server2,Running[^\n]*\n$`)
	o.succeeds(recovery, `Nodes: 2, managers: 1.\n$`)

	if err := o.PowerOn(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	o.awaits(roles, `^server1,Ready,\nserver2,Ready,Leader\n$`)
	o.on(first, `test -z "$(netctl ps -q)"`)
	o.awaits("status", "netctl node promote server1")
	o.succeeds("node promote server1", "")
	o.succeeds(roles, `^server1,Ready,Reachable\nserver2,Ready,Leader\n$`)
}
