//go:build lab

package migrate

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

// startDockerd runs in a host's network, with its name, and with processes and mounts of its own. Its routing mesh
// expects to inherit forwarding from the machine's first namespace, which a lab leaves alone.
const startDockerd = `hostname $HOST; mount -t tmpfs none /run; mkdir $DIR/$HOST
cd $DIR/$HOST; mkdir etc work; mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=work none /etc
until nsenter --net=/run/docker/netns/ingress_sbox sysctl -w net.ipv4.ip_forward=1; do sleep 2; done >/dev/null 2>&1 &
exec dockerd --data-root $DIR/$HOST/docker -H unix://$DIR/$HOST/d.sock $STORE_FLAG \
	--init-path /usr/bin/tini-static --insecure-registry $REGISTRY >$DIR/$HOST/log 2>&1`

// prelude defines the commands of the test. d asks the dockerd of a host, and s its Shoal. in_d and in_s run a command
// in each task of a service.
const prelude = `d() { n=$1; shift; docker -H unix://$DIR/h$n/d.sock "$@"; }
s() { n=$1; shift; $NETCTL -H unix://$LAB/h$n/shoal.sock "$@"; }
MIGRATE="nsenter --net=/run/netns/mig-h1 $NETCTL -H unix://$LAB/h1/shoal.sock migrate --dockerd $DIR/h1/d.sock
	--node-dockerd $DIR/{{.Node.Hostname}}/d.sock --wait $WAIT"
migrate() { $MIGRATE "$@"; }
each() { w=$1; name=$2; shift 2
	for h in $HOSTS; do
		for c in $($w $h ps -qf label=com.docker.swarm.service.name=$name); do $w $h exec $c "$@"; done
	done; }
in_d() { each d "$@"; }
in_s() { each s "$@"; }
`

// site is some hosts, each with a shoald and a dockerd.
type site struct {
	*testing.T
	hosts []lab.Host
	dir   string
	env   []string
}

const (
	labDir   = "/run/mig"
	registry = "10.91.0.1:5000"
	password = "sesame-of-the-database"
)

func needFiles(t *testing.T, feature string, files ...string) {
	for _, file := range files {
		_, err := os.Stat(file)
		need.Feature(t, feature, err)
	}
}

func mysqlImage(t *testing.T) string { return filepath.Join(labtest.Cache(t), "stacks", "mysql.tar") }

func newSite(t *testing.T, workers ...string) site {
	docker, storeFlag := labtest.Dockerd(t)
	needFiles(t, "dockerd", docker+"/docker", docker+"/dockerd", docker+"/docker-proxy")
	dir := t.TempDir() // before the lab, which has mounts of it until it is down
	settings := filepath.Join(dir, "daemon.json")
	if err := os.WriteFile(settings, []byte(`{"insecure-registries": ["`+registry+`"]}`), 0o600); err != nil {
		t.Fatal(err)
	}
	// Here shoald starts before dockerd creates docker_gwbridge, so it cannot avoid that subnet by itself.
	l := labtest.Up(t, lab.Config{Dir: labDir, Prefix: "mig", Subnet: "10.91.0.0/24", Hosts: 1 + len(workers),
		NoCluster: true, DaemonFlags: []string{"--gossip-port=7956", "--gateway-subnet=172.18.128.0/17",
			"--config-file", settings}})
	s := site{t, l.Hosts(), dir, append(os.Environ(), "PATH="+docker+":"+os.Getenv("PATH"), "DIR="+dir, "LAB="+labDir,
		"NETCTL="+labtest.Program(t, "netctl"), "WHOAMI="+labtest.Program(t, "whoami.tar"),
		"MYSQL="+mysqlImage(t),
		"DOCKER_CONFIG="+dir, "REGISTRY="+registry, "MYSQL_PWD="+password, "STORE_FLAG="+storeFlag,
		"CLIENT="+labtest.Program(t, "whoami"),
		"WAIT="+labtest.Within(2*time.Minute).String(),
		"WORKERS="+strings.Join(workers, " "), "HOSTS=1 "+strings.Join(workers, " "))}
	for _, h := range s.hosts {
		s.background(h, startDockerd)
	}
	t.Cleanup(func() { // or the control groups of the containers would stay
		_, _ = s.try("for h in $WORKERS 1; do d $h swarm leave --force; d $h rm -f $(d $h ps -aq) || true; done")
	})
	s.eventually("the dockerds answer", "for h in $HOSTS; do d $h info; done")
	return s
}

// background runs commands on a host until the test ends.
func (s site) background(h lab.Host, commands string) {
	cmd := exec.Command("nsenter", "--net=/run/netns/"+h.Namespace, "unshare", "--uts", "--pid", "--kill-child",
		"--mount-proc", "timeout", fmt.Sprint(labtest.Within(30*time.Minute).Seconds()), "sh", "-ec",
		commands)
	cmd.Env = slices.Concat([]string{"HOST=" + h.Name}, s.env, lab.OfflineEnv())
	if err := cmd.Start(); err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	})
}

func (s site) startRegistry() {
	hash, err := bcrypt.GenerateFromPassword([]byte("sesame-of-the-registry"), bcrypt.MinCost)
	if err != nil {
		s.Fatal(err)
	}
	s.want(`echo 'anna:` + string(hash) + `' >$DIR/users
		echo "{version: 0.1, storage: {filesystem: {rootdirectory: $DIR/registry}}, http: {addr: '$REGISTRY'},
			auth: {htpasswd: {realm: test, path: $DIR/users}}}" >$DIR/registry.yml`)
	s.background(s.hosts[0], "exec docker-registry serve $DIR/registry.yml")
	s.eventually("the registry answers", "echo sesame-of-the-registry | d 1 login -u anna --password-stdin $REGISTRY")
}

func (s site) try(commands string) (string, error) {
	cmd := exec.Command("sh", "-ec", prelude+commands)
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// check runs commands that must succeed, and print something for each pattern.
func (s site) check(commands string, patterns ...string) (string, error) {
	out, err := s.try(commands)
	if err != nil {
		return out, fmt.Errorf("%s: %w\n%s", commands, err, out)
	}
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).MatchString(out) {
			return out, fmt.Errorf("%s: no %q in\n%s", commands, p, out)
		}
	}
	return out, nil
}

func (s site) want(commands string, patterns ...string) string {
	s.Helper()
	out, err := s.check(commands, patterns...)
	if err != nil {
		s.Fatal(err)
	}
	return out
}

func (s site) eventually(what, commands string, patterns ...string) {
	s.Helper()
	labtest.Eventually(s.T, 3*time.Minute, what, func() error {
		_, err := s.check(commands, patterns...)
		return err
	})
}
