//go:build lab

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"shoal/test/framework/labtest"
	"shoal/test/framework/servers"
)

// testInstall installs three managers and a tunnel node, through firewalls and interruptions.
func testInstall(o operator, packages string) {
	t := o.t
	install := fmt.Sprintf("install --packages %s anna@%s admin@%s root@%s", packages,
		o.Hosts[0], o.Hosts[1], o.Hosts[2])

	o.on(o.Hosts[1], "ufw allow 22/tcp && ufw allow 7946/tcp && ufw --force enable")
	out := o.fails(install, o.Hosts[1]+" does not receive 2377/tcp, 4789/udp, 7946/udp from")
	for _, host := range o.Hosts {
		o.on(host, "! test -e /var/cache/shoal -o -e /usr/bin/shoald")
		o.on(host, "dpkg -i /srv/packages/wireguard-go_*.deb")
	}
	o.on(o.Hosts[1], strings.Join(regexp.MustCompile(`ufw allow .*`).FindAllString(out, -1), " && "))

	seen := map[string]bool{}
	isNewStep := func(line string) bool {
		step := regexp.MustCompile(`(Testing|[a-z]+ing) .*`).FindString(line)
		isNew := step != "" && !seen[step]
		seen[step] = true
		return isNew
	}
	interruptions := 0
	for o.interrupt(install, isNewStep) {
		interruptions++
	}
	t.Attr("interruptions", fmt.Sprint(interruptions))
	if interruptions < 6 {
		t.Errorf("only %d steps were interrupted: %v", interruptions, seen)
	}
	o.succeeds("node ls --format {{.Status}},{{.ManagerStatus}}", `^(Ready,(Leader|Reachable)\n){3}$`)
	o.succeeds("volume default-policy", "stay")
	o.succeeds("volume default-standby", "15m")
	o.succeeds("volume default-standby 1h", "") // later installations must keep this value

	failedJoinLeavesNoNode(o, packages)
	contextToleratesSSHSettings(o)

	// Like NAT, this firewall admits only replies. The firewall of the second server forces a relayed path.
	o.on(o.Hosts[3], "ufw allow 22/tcp && ufw default reject && ufw --force enable")
	join := fmt.Sprintf("install --join --tunnel --packages %s root@%s", packages, o.Hosts[3])
	o.succeeds(join, "joining as a tunnel node")
	o.succeeds(join, "(?s)standby copy every 1h.*Nodes: 4, managers: 3")
	o.succeeds("node ls --format {{.Availability}}", `^(Active\n){4}$`)
	o.deploy()
	if out := o.succeeds("node ls", ""); strings.Contains(out, "firewall") {
		t.Error("a node reports the firewall although the suggested rules were added")
	}
	o.succeeds("ui share --certificate internal shoal.example.com", "is shared at")

	cli := filepath.Join(labtest.Cache(t), "docker", "29", "docker")
	list, err := o.command(cli, "service", "ls").CombinedOutput()
	if err != nil || !strings.Contains(string(list), "3/3") {
		t.Errorf("docker service ls: %v\n%s", err, list)
	}
	// sudo logs every command line.
	journal := o.on(o.Hosts[0], "journalctl") + o.on(o.Hosts[1], "journalctl")
	if !strings.Contains(journal, "COMMAND=") || regexp.MustCompile("SWMTKN|"+servers.Password).MatchString(journal) {
		t.Errorf("the journal lacks sudo's commands, or contains a secret:\n%s", journal)
	}

	o.succeeds("ui unshare", "")
	o.succeeds("service rm web", "")
	o.succeeds("uninstall root@"+o.Hosts[3], "is uninstalled")
	o.on(o.Hosts[1], "ufw disable")
}

// failedJoinLeavesNoNode adds a server that the firewall of the second manager admits only to the control port.
func failedJoinLeavesNoNode(o operator, packages string) {
	host := o.Hosts[3]
	o.on(o.Hosts[1], "ufw allow from "+host+" to any port 2377 proto tcp")
	o.on(host, "mkdir -p /snap/bin && ln -s /usr/bin/snap /snap/bin/docker")
	// This apt holds its lock until the installer's apt has failed to take the lock.
	const hold = "touch /run/apt-locked; until grep -qs Could.not.get.lock /var/cache/shoal/log; do sleep 0.5; done"
	o.on(host, "systemd-run apt-get -o 'DPkg::Pre-Invoke::="+hold+"' -y remove wireguard-go")
	labtest.Eventually(o.t, time.Minute, "apt's lock", func() error {
		_, err := o.Run(o.t.Context(), host, "test -e /run/apt-locked")
		return err
	})
	o.fails(fmt.Sprintf("install --join --managers 4 --packages %s root@%s", packages, host),
		"(?s)apt's lock.*Docker snap.*leaves the cluster again.*does not reach server2")
	o.succeeds("node ls --format {{.Availability}},{{.ManagerStatus}}", `^(Active,(Leader|Reachable)\n){3}$`)
	o.on(host, "! test -e /var/lib/shoal/membership.json -o -L /usr/bin/docker")
	o.on(host, "dpkg -i /srv/packages/wireguard-go_*.deb")
	o.on(o.Hosts[1], "ufw delete allow from "+host+" to any port 2377 proto tcp")
}

// contextToleratesSSHSettings uses a login from before the user joined the group, and a limit on the rate of logins.
func contextToleratesSSHSettings(o operator) {
	host, config := o.Hosts[1], filepath.Join(o.Dir, "ssh_config")
	plain, err := os.ReadFile(config)
	if err != nil {
		o.t.Fatal(err)
	}
	configure := func(lines string) {
		if err := os.WriteFile(config, append([]byte(lines), plain...), 0o600); err != nil {
			o.t.Fatal(err)
		}
	}
	o.on(host, "gpasswd --delete admin shoal-admin")
	configure("ControlMaster auto\nControlPersist 8\nControlPath " + o.Dir + "/%r@%h\n")
	o.on("admin@"+host, "true")
	o.succeeds("install admin@"+host, "The cluster is ready")
	o.succeeds("node ls", "Leader")
	configure("")

	logins := func() int { return strings.Count(o.on(host, "journalctl -u ssh"), "Accepted publickey for admin") }
	before := logins()
	for range 3 {
		o.succeeds("volume ls --all-nodes", "NAME")
	}
	if count := logins() - before; count != 1 {
		o.t.Errorf("three commands have logged in %d times", count)
	}
}
