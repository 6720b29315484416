//go:build lab

package tunnel

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/web"
)

const (
	create = "service create --detach --no-resolve-image --restart-delay 1s "
	image  = " shoal/whoami:latest"
	// machine is the network namespace of the clients on the lab's internet.
	machine = "/proc/thread-self/ns/net"
)

// task is a task of the service "all".
type task struct {
	id, container, namespace string
	addr                     netip.Addr
}

// deploy creates the network "app", the global service "all", and the published service "site" on a host.
func (c *cluster) deploy(home lab.Host, networkFlags string) {
	c.netctl(c.h[1], "network create --driver overlay "+networkFlags+" app")
	c.netctl(c.h[1], create+"--name all --network app --mode global"+image)
	c.netctl(c.h[1], create+"--name site --network app -p 8080:80 -p 8080:80/udp --constraint node.hostname=="+
		home.Name+image)
}

// tasks waits until every host runs a task of the service "all", and returns the tasks by host name.
func (c *cluster) tasks() map[string]task {
	c.Helper()
	tasks := map[string]task{}
	c.eventually("a task on every host", func() error { return c.readTasks(tasks) })
	return tasks
}

func (c *cluster) readTasks(tasks map[string]task) error {
	list, listErr := lab.Running(c.Context(), c.h[1], "all", len(c.h))
	names, err := lab.Hostnames(c.Context(), c.h[1])
	for _, t := range list {
		namespace := fmt.Sprintf("/proc/%d/ns/net", lab.Pid(t))
		if !netns.Exists(namespace) || names[t.NodeID] == "" {
			return errors.Join(fmt.Errorf("task %s has no process or no node", t.ID), err)
		}
		tasks[names[t.NodeID]] = task{
			t.ID, t.Status.ContainerStatus.ContainerID, namespace, t.NetworksAttachments[0].Addresses[0].Addr()}
	}
	return errors.Join(listErr, err)
}

// request sends a request from a namespace to the sample service, and checks that the response contains some texts.
// A TCP request fills several packets.
func (c *cluster) request(namespace, protocol string, to netip.AddrPort, want ...string) error {
	deadline := time.Now().Add(labtest.Within(500 * time.Millisecond))
	ctx, cancel := context.WithDeadline(c.Context(), deadline)
	defer cancel()
	conn, err := netns.Dial(ctx, namespace, protocol, to.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	padding := map[string]int{"tcp": 32 << 10, "udp": 1}[protocol]
	err = conn.SetDeadline(deadline)
	_, writeErr := io.WriteString(conn, "GET / HTTP/1.0\r\nPadding: "+strings.Repeat("x", padding)+"\r\n\r\n")
	response := make([]byte, 1024)
	n, readErr := conn.Read(response)
	for _, text := range want {
		if !bytes.Contains(response[:n], []byte(text)) {
			err = errors.Join(err, fmt.Errorf("the response %q from %s/%s lacks %q", response[:n], to, protocol, text))
		}
	}
	return errors.Join(err, writeErr, readErr)
}

// reaches returns a check of the overlay network from one host to another.
func (c *cluster) reaches(from, to lab.Host, tasks map[string]task) func() error {
	return func() error {
		return c.request(tasks[from.Name].namespace, "tcp", netip.AddrPortFrom(tasks[to.Name].addr, 80),
			"node="+to.Name, "client="+tasks[from.Name].addr.String()+":")
	}
}

// allPairs checks the overlay network between all hosts, in both directions.
func (c *cluster) allPairs() {
	c.Helper()
	tasks := c.tasks()
	for _, from := range c.lab.Hosts() {
		for _, to := range c.lab.Hosts() {
			c.eventually(from.Name+" reaches "+to.Name, func() error {
				if err := c.reaches(from, to, tasks)(); err != nil {
					return errors.Join(err, c.readTasks(tasks)) // an earlier fault can have replaced a task
				}
				return nil
			})
		}
	}
}

// mesh returns a check that the service "site" is reachable through a host, and that it sees the client's address.
func (c *cluster) mesh(entry lab.Host) func() error {
	to, client := netip.AddrPortFrom(entry.Public, 8080), "client="+c.lab.Outside().String()+":"
	return func() error {
		if err := c.request(machine, "tcp", to, client); err != nil {
			return err
		}
		return c.request(machine, "udp", to, client)
	}
}

// features checks the cluster's features. The service "site" runs on home, clients connect to entry, and remote is a
// tunnel node other than home.
func (c *cluster) features(entry, home, remote lab.Host) {
	manager := c.h[1]
	get := func(c *cluster) string {
		return "exec " + c.tasks()[remote.Name].container + " /whoami get http://site"
	}
	c.step("ExecDNSAndVirtualIP", func(c *cluster) { c.prints(manager, get(c), "^node="+home.Name) })
	c.step("Logs", func(c *cluster) {
		c.netctl(manager, create+"--name once --restart-condition none --constraint node.hostname=="+remote.Name+
			image+" help")
		c.prints(manager, "service logs once", remote.Name+".*usage: whoami")
		c.netctl(manager, "service rm once")
	})
	c.step("HTTPS", func(c *cluster) {
		c.sh(entry, "iptables -A ufw-user-input -p tcp --dport 443 -j ACCEPT")
		c.netctl(manager, "service update -d --label-add shoal.http.host=site.test "+
			"--label-add shoal.http.tls=internal site")
		c.prints(manager, "http ca", "BEGIN CERTIFICATE")
		client := web.Client{Proxy: netip.AddrPortFrom(entry.Public, 443), Roots: x509.NewCertPool()}
		client.Roots.AppendCertsFromPEM([]byte(c.netctl(manager, "http ca")))
		c.eventually("a response", func() error {
			body, err := client.Get(c.Context(), "https://site.test/")
			if !strings.Contains(body, "node="+home.Name) {
				return errors.Join(fmt.Errorf("unexpected response %q", body), err)
			}
			return err
		})
		c.netctl(manager, "service update -d --label-rm shoal.http.host --label-rm shoal.http.tls site")
	})
	c.step("Policy", func(c *cluster) {
		c.netctl(manager, "service update -d --label-add shoal.allow.from=none site")
		c.prints(manager, get(c), "connection refused")
		c.netctl(manager, "service update -d --label-add shoal.allow.from=all site")
		c.prints(manager, get(c), "^node="+home.Name)
		c.netctl(manager, "service update -d --label-rm shoal.allow.from site")
	})
	c.step("VolumeMove", func(c *cluster) {
		file := func(h lab.Host) string { return filepath.Join(h.State, "volumes", "data", "_data", "file") }
		data := bytes.Repeat([]byte("shoal go"), 128<<10)
		c.netctl(home, "volume create data")
		c.must(os.WriteFile(file(home), data, 0o644))
		c.prints(manager, "volume ls --all-nodes", `^data\s.*`+home.Name) // nodes report their volumes asynchronously
		c.netctl(manager, "volume move data "+remote.Name)
		if moved, err := os.ReadFile(file(remote)); err != nil || !bytes.Equal(moved, data) {
			c.Errorf("the moved file differs, with %d of %d bytes: %v", len(moved), len(data), err)
		}
	})
}
