//go:build lab

package tunnel

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal/overlay/rtnl"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
)

const timeout = time.Minute

const strictFilter = "echo 1 | tee /proc/sys/net/ipv4/conf/*/rp_filter"

// cluster is a lab with strict reverse path filtering and a capture of every host's packets. h1 is always a manager,
// and only h1 starts with the image.
type cluster struct {
	*testing.T
	*wire
	lab *lab.Lab
	// h contains the hosts by their numbers.
	h map[int]lab.Host
}

// newCluster creates the lab with a number. Its first hosts will be ordinary nodes, and the others tunnel nodes.
func newCluster(t *testing.T, number, ordinary int, nat ...string) *cluster {
	if !need.Has(t, "wireguard", rtnl.ProbeWireGuard(t.Context())) {
		_, err := exec.LookPath("wireguard-go")
		need.Feature(t, "wireguard-go", err)
	}
	l := labtest.Up(t, lab.Config{
		Hosts: len(nat), NAT: nat, Dir: fmt.Sprint("/run/shoal-tunnel", number), Prefix: fmt.Sprint("tunnel", number),
		Subnet: fmt.Sprintf("10.95.%d.0/24", 21+number),
	})
	c := &cluster{T: t, lab: l, h: map[int]lab.Host{}, wire: newWire(t, l, ordinary)}
	for _, h := range l.Hosts() {
		c.h[h.Index] = h
		c.sh(h, strictFilter)
	}
	c.netctl(c.h[1], "image load -i "+labtest.Program(t, "whoami.tar"))
	return c
}

// step runs a subtest, and checks the capture. A failure ends the test, because the steps share the cluster.
func (c *cluster) step(name string, run func(*cluster)) {
	passed := c.Run(name, func(t *testing.T) {
		sub := *c
		sub.T = t
		defer sub.checkCapture(false)
		run(&sub)
	})
	if !passed {
		c.FailNow()
	}
}

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) eventually(what string, check func() error) {
	c.Helper()
	labtest.Eventually(c, timeout, what, check)
}

// measure waits until check succeeds, and logs the time since start.
func (c *cluster) measure(what string, start time.Time, check func() error) {
	c.Helper()
	c.eventually(what, check)
	c.Logf("%s: %.1f s", what, time.Since(start).Seconds())
}

func output(cmd *exec.Cmd) (string, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// sh runs a script in a host's network namespace.
func (c *cluster) sh(h lab.Host, script string) string {
	c.Helper()
	out, err := output(h.Command(c.Context(), "sh", "-ec", script))
	c.must(err)
	return out
}

// try runs netctl on a host. It splits the arguments at spaces.
func (c *cluster) try(h lab.Host, args string) (string, error) {
	ctx, cancel := context.WithTimeout(c.Context(), labtest.Within(timeout))
	defer cancel()
	cmd := h.Command(ctx, append([]string{labtest.Program(c, "netctl")}, strings.Fields(args)...)...)
	cmd.Env = append(os.Environ(), "DOCKER_HOST=unix://"+h.Socket)
	return output(cmd)
}

func (c *cluster) netctl(h lab.Host, args string) string {
	c.Helper()
	out, err := c.try(h, args)
	c.must(err)
	return out
}

// prints repeats a netctl command until its output matches a regular expression, with any exit status.
func (c *cluster) prints(h lab.Host, args, pattern string) {
	c.Helper()
	c.eventually("netctl "+args+" on "+h.Name, func() error {
		out, err := c.try(h, args)
		if !regexp.MustCompile("(?m)" + pattern).MatchString(out) {
			return errors.Join(fmt.Errorf("no match for %q in:\n%s", pattern, out), err)
		}
		return nil
	})
}

func (c *cluster) initSwarm(h lab.Host, advertise netip.Addr) {
	c.netctl(h, fmt.Sprintf("swarm init --advertise-addr %s --dispatcher-heartbeat %s", advertise,
		labtest.Within(time.Second)))
}

// joinArgs returns the arguments that join a worker, without the manager's address.
func (c *cluster) joinArgs() string {
	return "swarm join --token " + c.netctl(c.h[1], "swarm join-token -q worker") + " "
}

// join joins tunnel nodes through the public address of h1.
func (c *cluster) join(hosts ...lab.Host) {
	c.Helper()
	defer c.openJoinPort(c.h[1])()
	args := c.joinArgs() + "--tunnel " + c.h[1].Public.String() + ":2377"
	for _, h := range hosts {
		c.netctl(h, args)
	}
}

// connect joins a tunnel node in the reverse direction.
func (c *cluster) connect(h lab.Host) {
	c.Helper()
	defer c.openJoinPort(h)()
	args, joined := c.joinArgs()+"--tunnel", make(chan error, 1)
	go func() {
		_, err := c.try(h, args)
		joined <- err
	}()
	c.eventually(h.Name+" listens", func() error {
		_, err := output(h.Command(c.Context(), "sh", "-c", "ss -Hltn sport 2377 | grep ."))
		return err
	})
	c.netctl(c.h[1], "node connect "+h.Public.String())
	c.must(<-joined)
}

// openJoinPort allows 2377/tcp in a host's firewall and in the capture, until the returned function is called.
func (c *cluster) openJoinPort(h lab.Host) func() {
	const rule = " INPUT -i eth0 -p tcp --dport 2377 -j ACCEPT"
	c.checkCapture(false)
	c.sh(h, "iptables -I"+rule)
	return func() {
		c.sh(h, "iptables -D"+rule)
		c.checkCapture(true)
	}
}

// enableUFW gives all hosts ufw's default rules, with only 7949/udp open. Ordinary nodes also accept all packets
// from each other. ufw is slow, so it runs only on h1, with a private copy of its settings.
func (c *cluster) enableUFW() {
	_, err := exec.LookPath("ufw")
	need.Feature(c, "ufw", err)
	dir := c.TempDir()
	c.sh(c.h[1], fmt.Sprintf(`cp -a /etc/ufw %[1]s
		unshare --mount sh -ec 'mount --bind %[1]s/ufw /etc/ufw; ufw allow 7949/udp; ufw --force enable'
		iptables-save -t filter > %[1]s/rules; grep ':INPUT DROP' %[1]s/rules`, dir))
	for _, h := range c.lab.Hosts() {
		c.sh(h, "iptables-restore < "+dir+"/rules; "+strictFilter)
	}
	for _, h := range c.ordinary {
		for _, peer := range c.ordinary {
			if peer != h {
				c.sh(h, fmt.Sprintf("iptables -A ufw-user-input -i eth0 -s %s,%s -j ACCEPT", peer.Address, peer.Public))
			}
		}
	}
}
