//go:build lab

package install

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shoal/test/framework/labtest"
	"shoal/test/framework/servers"
)

func TestLabInstall(t *testing.T) {
	o := newOperator(t, "10.94.61", 4)
	packages := filepath.Dir(servers.CurrentPackage(t))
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

	// Like NAT, this firewall admits only replies. The firewall of the second server forces a relayed path.
	o.on(o.Hosts[3], "ufw allow 22/tcp && ufw default reject && ufw --force enable")
	join := fmt.Sprintf("install --join --tunnel --packages %s root@%s", packages, o.Hosts[3])
	o.succeeds(join, "joining as a tunnel node")
	o.succeeds(join, "Nodes: 4, managers: 3")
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
}
