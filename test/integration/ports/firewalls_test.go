//go:build lab

package ports

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// firewall is another program that writes rules. Its script runs in the node's network namespace, with processes and
// mounts of its own, a fresh /run and a copy of /etc. $1 is a directory, $2 has dockerd, and $3 is an image.
type firewall struct {
	name, start string
	steps       []firewallStep
}

// firewallStep is a command of the firewall's user, and what then becomes of connections to the ports 8080 and 8081.
type firewallStep struct {
	command string
	want    [2]outcome
}

var firewalls = []firewall{
	{"ufw", "ufw --force reset; ufw allow 4789/udp; ufw --force enable", []firewallStep{
		{"true", [2]outcome{byPrograms, byPrograms}},
		{"ufw route deny from 203.0.113.0/24", [2]outcome{byPrograms, byPrograms}},
		{"ufw route deny to any port 8080 proto tcp", [2]outcome{dropped, byPrograms}},
		{"ufw route allow log to any port 8081 proto tcp", [2]outcome{dropped, firstSlow}},
		{"ufw route prepend deny from 198.19.1.1", [2]outcome{dropped, dropped}},
	}},
	{"firewalld", `mkdir /run/dbus; dbus-daemon --system; firewalld --nofork --log-file $1/log &
		until firewall-cmd --state; do sleep 0.1; done; firewall-cmd --add-port 4789/udp`, []firewallStep{
		{"true", [2]outcome{byPrograms, byPrograms}},
		{"firewall-cmd --zone drop --add-source 203.0.113.0/24", [2]outcome{byPrograms, byPrograms}},
		{"firewall-cmd --direct --add-rule ipv4 filter FORWARD 0 -p tcp --dport 8080 -j DROP",
			[2]outcome{dropped, byPrograms}},
		{"firewall-cmd --panic-on", [2]outcome{dropped, dropped}},
	}},
	{"dockerd", `PATH=$2:$PATH; export DOCKER_HOST=unix:///run/docker.sock
		dockerd --data-root $1/docker --storage-driver vfs --userland-proxy=false &
		until docker info; do sleep 0.1; done; docker load -i $3`, []firewallStep{
		{"docker run -d --name other -p 5432:80 shoal/whoami", [2]outcome{byPrograms, byPrograms}},
		{"docker network create --internal closed", [2]outcome{byPrograms, byPrograms}},
		{"iptables -I DOCKER-USER -p tcp --dport 8080 -j DROP", [2]outcome{dropped, byPrograms}},
		{"docker rm -f other; iptables -I DOCKER-USER -s 198.19.1.1 -j DROP", [2]outcome{dropped, dropped}},
	}},
}

// TestLabFirewalls is TestLabRules with the programs themselves, which test/tools/setup/packages firewalls installs.
func TestLabFirewalls(t *testing.T) {
	docker, err := filepath.Abs(filepath.Join(labtest.Cache(t), "docker", "20.10"))
	if err == nil {
		_, err = os.Stat(filepath.Join(docker, "dockerd"))
	}
	for _, program := range []string{"ufw", "firewalld"} { // dockerd alone also comes with the benchmarks
		if err == nil {
			_, err = exec.LookPath(program)
		}
	}
	need.Feature(t, "firewalls", err)
	for _, f := range firewalls {
		t.Run(f.name, func(t *testing.T) {
			n := newNode(t)
			n.publish([]string{"far"}, nil, 8080, 8081)
			run := n.shell(t.TempDir(), docker, labtest.Program(t, "whoami.tar"))
			run(f.start)
			n.changeRules("true")
			if rule := n.syncer.DataPathDroppedBy(); rule != "" {
				t.Errorf("the port of VXLAN is open, and is said to be closed by %s", rule)
			}
			for _, step := range f.steps {
				run(step.command)
				n.changeRules("true")
				got := [2]outcome{n.outcomeOf(8080), n.outcomeOf(8081)}
				if t.Logf("%s: expected %v, seen %v", step.command, step.want, got); got != step.want {
					touched := n.syncer.Touched()
					t.Error(strings.Join(
						slices.Concat(touched.Ports, touched.Clients, touched.NewPorts, touched.NewClients), "\n"))
				}
			}
		})
	}
}

// shell starts a shell for a firewall, and returns what runs commands in it. Everything that it starts ends with the
// test.
func (n node) shell(dir string, args ...string) (run func(commands string)) {
	cmd := exec.Command("unshare", append([]string{"--pid", "--kill-child", "--mount-proc", "timeout", "120", "sh",
		"-es", dir}, args...)...)
	in, err := cmd.StdinPipe()
	n.must(err)
	out, err := cmd.StdoutPipe()
	n.must(err)
	n.must(cmd.Start())
	n.Cleanup(func() { in.Close(); _ = cmd.Wait() }) // a failure has been reported by then
	done := bufio.NewScanner(out)
	run = func(commands string) {
		n.Helper()
		_, err := in.Write([]byte("{ " + commands + "\n} >>$1/output 2>&1 </dev/null; echo\n"))
		if err != nil || !done.Scan() {
			output, _ := os.ReadFile(dir + "/output") // it has none if the shell did not start
			n.Fatalf("%s: failed\n%s", commands, output)
		}
	}
	run("mount -t tmpfs none /run; cp -a /etc $1/etc; mount --bind $1/etc /etc")
	return run
}
