//go:build lab

package adopt

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// startDockerd runs in the host's network, with processes and mounts of its own.
const startDockerd = `mount -t tmpfs none /run; cp -a /etc $DIR/etc; mount --bind $DIR/etc /etc
exec dockerd --data-root $DIR/docker -H unix://$DIR/d.sock $STORE_FLAG --userland-proxy=false`

// prelude defines the commands of the test: d asks dockerd, and s Shoal.
const prelude = `d() { docker -H unix://$DIR/d.sock "$@"; }
s() { $NETCTL -H unix://$SHOAL "$@"; }
adopt() { s adopt --dockerd $DIR/d.sock "$@"; }
run() { d run -d --stop-signal KILL "$@"; }
get() { busybox timeout 5 nsenter --net=$NETNS busybox wget -qO- http://$H1:$1; }
`

// makeImage gives dockerd an image in which /var/run is a link, as in most.
const makeImage = `mkdir $DIR/box; cd $DIR/box; mkdir bin run var www old tree tree/deep swap
cp $(command -v busybox) bin; for p in $(busybox --list | grep -vx busybox); do ln -s busybox bin/$p; done
ln -s /run var/run; echo hello >www/index.html; touch old/a old/b tree/deep/c swap/d top; chown 7:8 old; chmod 710 old
tar c . | d import - box:1`

type machine struct {
	*testing.T
	env []string
}

func newMachine(t *testing.T) machine {
	docker, storeFlag := labtest.Dockerd(t)
	_, err := os.Stat(filepath.Join(docker, "dockerd"))
	need.Feature(t, "dockerd", err)
	_, err = exec.LookPath("busybox")
	need.Feature(t, "busybox", err)
	dir := t.TempDir() // before the lab, which has mounts of it until it is down
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-adopt", Prefix: "shad", Subnet: "10.88.22.0/24", Hosts: 1})
	h := l.Hosts()[0]
	m := machine{t, append(os.Environ(), "PATH="+docker+":"+os.Getenv("PATH"), "DIR="+dir, "SHOAL="+h.Socket,
		"NETCTL="+labtest.Program(t, "netctl"), "H1="+h.Address.String(), "NETNS=/run/netns/"+h.Namespace,
		"DOCKER_CONFIG="+dir, "STORE_FLAG="+storeFlag)}
	m.want("s swarm leave --force")
	cmd := exec.Command("nsenter", "--net=/run/netns/"+h.Namespace, "unshare", "--pid", "--kill-child", "--mount-proc",
		"timeout", "600", "sh", "-ec", startDockerd)
	cmd.Env = slices.Concat(m.env, lab.OfflineEnv())
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = m.try("d rm -f $(d ps -aq)") // or their control groups would stay
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	})
	labtest.Eventually(t, time.Minute, "dockerd answers", func() error { _, err := m.try("d info"); return err })
	m.want(makeImage)
	return m
}

func (m machine) try(commands string) (string, error) {
	cmd := exec.Command("sh", "-ec", prelude+commands)
	cmd.Env = m.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// want runs commands that must succeed, and print something for each pattern.
func (m machine) want(commands string, patterns ...string) {
	m.Helper()
	out, err := m.try(commands)
	if err != nil {
		m.Fatalf("%s: %v\n%s", commands, err, out)
	}
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).MatchString(out) {
			m.Fatalf("%s: no %q in\n%s", commands, p, out)
		}
	}
}

func TestLabAdopt(t *testing.T) {
	m := newMachine(t)
	for _, part := range []struct {
		name string
		run  func(machine)
	}{{"files", files}, {"failure", failure}, {"interrupt", interrupt}, {"all", all}} {
		if !t.Run(part.name, func(t *testing.T) { part.run(machine{t, m.env}) }) {
			break // the later ones go on with its containers
		}
	}
}

// listing prints names, types, modes, owners, links and content of what files changes.
const listing = `sh -c 'cd /; find old tree swap top new www data anon run 2>/dev/null | sort |
xargs stat -c "%N %F %a %u:%g"; stat -c "%h %Y" new/f; cat new/f data/v anon/a; hostname; echo $SECRET'`

func files(m machine) {
	// The dockerd of forky fails every docker cp of a container with a mount below an absolute symbolic link.
	m.want(`echo outside >$DIR/file; chmod 604 $DIR/file; at=/var/run; [ "$SHOAL_DOCKERD" != forky ] || at=/run
		run --name web -p 8080:80 -v data:/data -v /anon -v $DIR/file:$at/file --restart always -e SECRET=sesame \
			box:1 httpd -f -h /www
		d exec web sh -ec 'rm -r old/a tree top swap; ln -s /data swap; mkdir new; echo one >new/f; ln new/f new/hard
			mkfifo new/fifo; chown 5:6 new/f; chmod 4751 new/f; touch -d 2001-02-03 new/f; echo v >data/v
			echo a >anon/a; chown 9 data'
		d exec web ` + listing + ` >$DIR/before; adopt; test -z "$(s ps -aq)"`)
	m.want("adopt web >$DIR/out; cat $DIR/out; ! grep sesame $DIR/out", "^web has moved to Shoal",
		"mounts the host path .*/file at")
	m.want("s exec web "+listing+" | diff $DIR/before -; cat $DIR/before; get 8080", "^sesame", "^hello")
	m.want(`d ps -a --format '{{.Names}} {{.State}}'; d inspect -f '{{.HostConfig.RestartPolicy.Name}}' $(d ps -aq)
		s inspect -f '{{.HostConfig.RestartPolicy.Name}}' web`, `\Aweb.moved-\w+ exited\nno\nalways\n\z`)

	m.want(`d volume prune -f; s exec web sh -ec 'rm old/b new/hard; echo two >>new/f; echo w >>data/v; echo b >>anon/a'
		s exec web ` + listing + ` >$DIR/before`)
	m.want("adopt --back --all; d exec web "+listing+" | diff $DIR/before -; cat $DIR/before; get 8080",
		"^web has moved to dockerd", "^one\ntwo\nv\nw\na\nb$", "^hello")
	m.want(`s inspect -f '{{.State.Status}} {{.HostConfig.RestartPolicy.Name}}' $(s ps -aq)`, `\Aexited no\n\z`)
	m.want("s rm -v $(s ps -aq); s volume rm $(s volume ls -q); d exec web cat /data/v /anon/a", "^v\nw\na\nb$")
	m.want("d rm -f $(d ps -aq)")
}

// failure moves two containers of which one does not run a second time, unless it is told to.
func failure(m machine) {
	m.want(`d network create --subnet 10.201.0.0/24 back; d network create front
		run --name db --network back --ip 10.201.0.7 --network-alias store --restart unless-stopped \
			--mac-address 02:00:00:00:00:07 --health-cmd true --health-interval 200ms box:1 httpd -f -h /www
		run --name app --network front -p 8081:80 -v data:/data box:1 \
			sh -c 'if test -e /data/fail; then rm /data/fail; echo sorry; exit 3; fi; exec httpd -f -h /www'
		d network connect back app`)
	m.want("! adopt db", "static address 10.201.0.7 .* move app too", "nothing was moved")
	// Docker 28 loses the MAC address when a failed move reconnects the container.
	keepsMAC := os.Getenv("SHOAL_DOCKERD") != "forky"
	for _, way := range []struct{ flag, from, to string }{{"", "d", "s"}, {"--back", "s", "d"}} {
		works := func(on string) {
			m.Helper()
			m.want("get 8081; "+on+" exec app wget -qO- http://store; "+on+" exec db ip address; "+on+
				" inspect -f '{{.HostConfig.RestartPolicy.Name}}' db",
				"^hello\nhello$", "10.201.0.7/24", "^unless-stopped")
			if keepsMAC {
				m.want(on+" exec db ip address", "02:00:00:00:00:07")
			}
		}
		m.want(way.from+" exec app touch /data/fail; ! adopt "+way.flag+" db app", "exit code 3", "nothing was moved")
		works(way.from)
		m.want(`test -z "$(`+way.to+` ps -q)"; `+way.to+" logs $("+way.to+" ps -aqf name=app.failed)", "^sorry")
		m.want("adopt "+way.flag+" db app", "^db has moved", "^app has moved")
		works(way.to)
	}
	m.want("d rm -f $(d ps -aq); s rm $(s ps -aq)")
}

// interrupt moves a container that is healthy on dockerd only, and that is without the entry point of its image.
func interrupt(m machine) {
	m.want(`tar cC $DIR/box . | d import -c 'ENTRYPOINT ["false"]' - entry:1
		run --name sick --entrypoint '' --health-interval 200ms --health-cmd 'ip address | grep -q 172.17.0' \
			entry:1 sleep 600`)
	healthy := func() {
		m.Helper()
		labtest.Eventually(m.T, time.Minute, "sick is healthy on dockerd", func() error {
			_, err := m.try("test $(d inspect -f '{{.State.Health.Status}}' sick) = healthy")
			return err
		})
		m.want(`test -z "$(s ps -q)"`)
	}
	healthy()
	m.want("! adopt --wait 1s sick", "the container is not healthy on Shoal", "nothing was moved")
	healthy()
	m.want(`: >$DIR/out; $NETCTL -H unix://$SHOAL adopt --dockerd $DIR/d.sock sick >$DIR/out 2>&1 &
		while kill -0 $! && ! grep -q ^starting $DIR/out; do sleep 0.1; done; kill -HUP $!; wait; cat $DIR/out`,
		"^interrupted\nnothing was moved")
	healthy()
	m.want("d rm -f sick; s rm $(s ps -aq)")
}

// all does not start its privileged container: dockerd cannot where the test lacks a capability.
func all(m machine) {
	m.want(`d volume create spare; d run --rm -v spare:/v box:1 sh -c 'echo kept >/v/f'; d network create idle
		d tag box:1 other:2
		run --name one -v /shared --read-only --mac-address 02:00:00:00:00:08 box:1 httpd -f -h /www
		d exec one sh -c 'echo both >/shared/f'
		run --name linked --link one:first --volumes-from one box:1 sleep 600
		run --name sidecar --network container:one box:1 sleep 600
		d create --name root --privileged --network host box:1 sleep 600
		run --name brief --rm box:1 sleep 600
		d run --name ended box:1 sh -c 'echo result >/out'`)
	m.want("! adopt --all", "^these containers remain on dockerd: root, brief$", "privilege +--privileged")
	m.want("d ps --format '{{.Names}}' | sort | xargs; s ps --format '{{.Names}}' | sort | xargs",
		`\Abrief\nlinked one sidecar\n\z`)
	m.want("s exec linked sh -c 'cat /shared/f; wget -qO- http://first'; s exec sidecar wget -qO- http://127.0.0.1",
		`\Aboth\nhello\nhello\n\z`)
	m.want("s inspect -f '{{.Config.Image}}' one linked sidecar | uniq", `\Abox:1\n\z`) // Shoal had this image before
	m.want("s exec one ip address; s exec linked ip address", "ether 02:00:00:00:00:08", "ether 02:42:")
	m.want("s cp ended:/out - | tar xO; d volume prune -f; s run --rm --network idle -v spare:/v other:2 cat /v/f",
		"^result", "^kept")
	m.want("adopt root; s inspect -f '{{.HostConfig.Privileged}} {{.State.Status}}' root", "^true created")
	m.want("adopt --back --all root; d exec sidecar wget -qO- http://127.0.0.1; d exec linked cat /shared/f /etc/hosts",
		"^root has moved", "^ended has moved", "^hello\nboth$", `\sfirst\s`)
}
