//go:build lab

package install

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"time"

	"shoal/test/framework/labtest"
)

// awaits repeats a netctl command until its output matches a pattern.
func (o operator) awaits(line, pattern string) {
	o.t.Helper()
	labtest.Eventually(o.t, 2*time.Minute, "netctl "+line+" to print "+pattern, func() error {
		if out, err := o.try(line); err != nil || !regexp.MustCompile(pattern).MatchString(out) {
			time.Sleep(time.Second) // each attempt is an SSH login
			return fmt.Errorf("got %q and the error %v", out, err)
		}
		return nil
	})
}

// rebuild replaces the disks of servers.
func (o operator) rebuild(hosts ...string) {
	o.t.Helper()
	for _, step := range []func(context.Context, string) error{o.PowerOff, o.Rebuild} {
		for _, host := range hosts {
			if err := step(o.t.Context(), host); err != nil {
				o.t.Fatal(err)
			}
		}
	}
}

// ignoresLoadOfHost checks that daemons in containers run with --busy-at=off, so other tests cannot make them busy.
func (o operator) ignoresLoadOfHost() {
	o.t.Helper()
	for _, host := range o.Hosts {
		o.on(host, "! systemd-detect-virt --container || ps -ww -o args= -C shoald | grep -e ' run .*--busy-at=off'")
	}
}

// testFirstYear replaces, reboots, removes and restores servers, each with one command of the manual.
func testFirstYear(o operator, packages string) {
	t, install := o.t, "install --packages "+packages
	all := fmt.Sprintf(" root@%s root@%s root@%s", o.Hosts[0], o.Hosts[1], o.Hosts[2])
	const roles = "node ls --format {{.Hostname}},{{.Status}},{{if.ManagerStatus}}manager{{end}}"
	const threeManagers = `^(server\d,Ready,manager\n){3}$`
	o.succeeds(install+all, "managers: 3")
	routes := o.deploy()
	o.succeeds("node update --label-add rack=a server1", "")
	o.succeeds("service create -q --no-resolve-image --name db --constraint node.hostname==server3 "+
		"--mount source=data,target=/data shoal/whoami:latest", "")
	o.succeeds("remote enable", "")
	o.succeeds("user create --role reader --token anna", "")

	o.rebuild(o.Hosts[0])
	o.awaits(roles, `(?s)not available as a manager, using.*server1,Down`)
	o.fails("volume rm data", "")
	o.fails(install+all, "add --replace")
	o.succeeds(install+" --replace root@"+o.Hosts[0], "Nodes: 3, managers: 3")
	o.succeeds(roles, threeManagers)
	o.succeeds("node inspect --format {{.Spec.Labels}} server1", `^map\[rack:a\]`)

	o.ignoresLoadOfHost()

	o.succeeds("node reboot", `(?s)(rebooting.*healthy.*){3}`)
	o.succeeds(roles, threeManagers)
	snapshot := filepath.Join(o.home, "swarm.gz")
	o.succeeds("snapshot save "+snapshot, "saved")

	o.fails("uninstall root@"+o.Hosts[2], "only copy of these volumes: data")
	o.succeeds("uninstall root@"+o.Hosts[0], "(?s)now connects to.*is uninstalled")
	o.on(o.Hosts[0], "! test -e /usr/bin/shoald -o -L /usr/bin/docker -o -e /var/lib/shoal/membership.json")
	o.succeeds(roles, `^server2,Ready,manager\nserver3,Ready,manager\n$`)
	o.awaits("status", "tolerates no failure")

	o.rebuild(o.Hosts[1:]...)
	o.succeeds(install+" --restore "+snapshot+all,
		`(?s)admitted users: anna.*volumes were on the replaced node: data.*Nodes: 3, managers: 3`)
	o.succeeds(roles, threeManagers)
	o.succeeds("node inspect --format {{.Spec.Labels}} server1", `^map\[rack:a\]`)
	o.succeeds("load -i "+labtest.Program(t, "whoami.tar"), "Loaded")
	o.awaits("service ps --no-trunc db", "netctl volume import data")
	for _, route := range routes {
		labtest.Eventually(t, 2*time.Minute, "a response from "+route.Name, func() error {
			_, err := route.Ask(t.Context())
			return err
		})
	}
	o.succeeds("service rm web db", "")
}
