//go:build lab

package addresses

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// cluster has the managers h1 to h3 and the worker h4. All hosts use the client behind the router as their DNS server.
type cluster struct {
	*testing.T
	lab            *lab.Lab
	h1, h2, h3, h4 lab.Host
}

// newCluster creates a lab. Tests that run at the same time need different names and numbers.
func newCluster(t *testing.T, name string, number int) *cluster {
	resolvConf := filepath.Join(t.TempDir(), "resolv.conf")
	c := &cluster{T: t}
	c.must(os.WriteFile(resolvConf, fmt.Appendf(nil, "nameserver %s\n", lab.ClientAddrs()[0]), 0o644))
	c.lab = labtest.Up(t, lab.Config{
		Hosts: 4, Router: true, Dir: "/run/shoal-" + name, Prefix: name, Subnet: fmt.Sprintf("10.97.%d.0/24", number),
		DaemonFlags: []string{"--resolv-conf", resolvConf}, Heartbeat: time.Second,
	}, "whoami.tar")
	hosts := c.lab.Hosts()
	c.h1, c.h2, c.h3, c.h4 = hosts[0], hosts[1], hosts[2], hosts[3]
	return c
}

// step runs a subtest, and ends the test if it fails, because the subtests share the cluster.
func (c *cluster) step(name string, test func(*cluster)) {
	if !c.Run(name, func(t *testing.T) {
		sub := *c
		sub.T = t
		test(&sub)
	}) {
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
	labtest.Eventually(c, 40*time.Second, what, check)
}

func (c *cluster) run(h lab.Host, command string) string {
	c.Helper()
	out, err := h.Command(c.Context(), strings.Fields(command)...).CombinedOutput()
	if err != nil {
		c.Fatalf("%s on %s: %v: %s", command, h.Name, err, out)
	}
	return string(out)
}

// netctl runs a command on h1, and returns its output whatever its exit code is.
func (c *cluster) netctl(args ...string) string {
	out, _ := c.h1.Command(c.Context(), append([]string{labtest.Program(c, "netctl"), "-H", "unix://" + c.h1.Socket},
		args...)...).CombinedOutput()
	return string(out)
}

// statusNames waits until netctl status contains a text, or, with a leading "!", no longer contains it.
func (c *cluster) statusNames(text string) {
	c.Helper()
	c.eventually("netctl status with "+text, func() error {
		text, absent := strings.CutPrefix(text, "!")
		if out := c.netctl("status"); strings.Contains(out, text) == absent {
			return errors.New(out)
		}
		return nil
	})
}

func (c *cluster) createNetwork(name, driver string, configs ...network.IPAMConfig) {
	c.Helper()
	c.must(c.lab.Call(c.Context(), http.MethodPost, "/networks/create", network.CreateRequest{
		Name: name, Driver: driver, Scope: "swarm", IPAM: &network.IPAM{Config: configs}}, nil))
}

func labeled(name, value string) lab.Option {
	return func(s *swarm.ServiceSpec) {
		if s.Labels == nil {
			s.Labels = map[string]string{}
		}
		s.Labels[name] = value
		if value == "" {
			delete(s.Labels, name)
		}
	}
}

func replicas(n uint64) lab.Option {
	return func(s *swarm.ServiceSpec) { s.Mode.Replicated.Replicas = &n }
}

// create creates a service, and returns its tasks when they run.
func (c *cluster) create(name string, n int, options ...lab.Option) []swarm.Task {
	c.Helper()
	c.must(c.lab.Call(c.Context(), http.MethodPost, "/services/create", lab.Service(name, uint64(n), options...), nil))
	return c.running(name, n, nil)
}

func (c *cluster) update(name string, options ...lab.Option) {
	c.Helper()
	c.eventually("the update of "+name, func() error {
		var s swarm.Service
		if err := c.lab.Call(c.Context(), http.MethodGet, "/services/"+name, nil, &s); err != nil {
			return err
		}
		for _, option := range options {
			option(&s.Spec)
		}
		path := fmt.Sprintf("/services/%s/update?version=%d", s.ID, s.Version.Index)
		return c.lab.Call(c.Context(), http.MethodPost, path, s.Spec, nil)
	})
}

func (c *cluster) remove(name string) {
	c.Helper()
	c.must(c.lab.Call(c.Context(), http.MethodDelete, "/services/"+name, nil, nil))
}

// running waits until n tasks run, none of which is the old task. old may be nil.
func (c *cluster) running(name string, n int, old *swarm.Task) (tasks []swarm.Task) {
	c.Helper()
	c.eventually("the tasks of "+name, func() (err error) {
		tasks, err = lab.Running(c.Context(), c.lab, name, n)
		for _, t := range tasks {
			if old != nil && t.ID == old.ID {
				return errors.New("the old task still runs")
			}
		}
		return err
	})
	return tasks
}

func (c *cluster) hostOf(t swarm.Task) lab.Host {
	c.Helper()
	names, err := lab.Hostnames(c.Context(), c.lab)
	c.must(err)
	h, err := c.lab.Host(names[t.NodeID])
	c.must(err)
	return h
}

func namespaceOf(t swarm.Task) string { return fmt.Sprintf("/proc/%d/ns/net", lab.Pid(t)) }

// attemptTimeout is short, because a check repeats an attempt that was sent to a failed host.
const attemptTimeout = 500 * time.Millisecond

// dial connects from a namespace, and sets the deadline of one attempt.
func (c *cluster) dial(namespace, protocol string, to netip.AddrPort) (conn net.Conn, err error) {
	timeout := labtest.Within(attemptTimeout)
	err = netns.Do(namespace, func() error {
		if conn, err = net.DialTimeout(protocol, to.String(), timeout); err != nil {
			return err
		}
		return conn.SetDeadline(time.Now().Add(timeout))
	})
	return conn, err
}

// ask sends a request to port 80 over a new connection, and returns the response.
func (c *cluster) ask(namespace, protocol string, to netip.Addr) (string, error) {
	conn, err := c.dial(namespace, protocol, netip.AddrPortFrom(to, 80))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if _, err := fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	response := make([]byte, 1024) // one packet
	n, err := conn.Read(response)
	return string(response[:n]), err
}

// expect waits until the responses over TCP and UDP contain a text.
func (c *cluster) expect(namespace string, to netip.Addr, want string) {
	c.Helper()
	for _, protocol := range []string{"tcp", "udp"} {
		c.eventually(fmt.Sprintf("%q from %s over %s", want, to, protocol), func() error {
			response, err := c.ask(namespace, protocol, to)
			if err == nil && !strings.Contains(response, want) {
				return fmt.Errorf("the response is %q", response)
			}
			return err
		})
	}
}

// reply returns how whoami identifies a task.
func (c *cluster) reply(t swarm.Task) string {
	return fmt.Sprintf(".%d\nnode=%s\n", t.Slot, c.hostOf(t).Name)
}

// client returns how whoami prints the address of a client.
func client(addr netip.Addr) string { return "client=" + net.JoinHostPort(addr.String(), "") }
