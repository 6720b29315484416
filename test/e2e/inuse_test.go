//go:build lab

package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

// portInUse: a port on which a program of a host listens stays with it, in both modes, and is published once the
// program has ended.
func portInUse(w *world) {
	h := w.host(1)
	program, another := w.program(h, 8262), w.program(h, 8263)
	id := w.create("inuse-host", 1, publishedOnHost(8262, network.TCP), on("h1"))
	w.eventually(30*time.Second, "the task is rejected and says why", func() error {
		tasks, err := w.tasks(map[string][]string{"service": {id}})
		want := fmt.Sprintf("host-mode port 8262/tcp: address already in use by %s (process %d)",
			filepath.Base(os.Args[0])[:min(15, len(filepath.Base(os.Args[0])))], os.Getpid())
		if err == nil && !slices.ContainsFunc(tasks, func(t swarm.Task) bool { return t.Status.Err == want }) {
			err = fmt.Errorf("none of %+v says %q", tasks, want)
		}
		return err
	})
	web := w.start("inuse-mesh", 2, published(8263, network.TCP), on("h2"))
	w.answered(ask, w.lab.Hosts()[1:], 8263, 6, "task", slots("inuse-mesh", web))
	w.eventually(15*time.Second, "the node names the program", func() error {
		var nodes []swarm.Node
		err := w.call(http.MethodGet, "/nodes", nil, &nodes)
		if err == nil && !slices.ContainsFunc(nodes, func(n swarm.Node) bool {
			return strings.Contains(n.Status.Message, "port 8263/tcp of inuse-mesh is not published here")
		}) {
			err = fmt.Errorf("nodes %+v", nodes)
		}
		return err
	})
	for _, port := range []uint16{8262, 8263} {
		if text := say(h, port); text != "program" {
			w.Errorf("at port %d, %q answers instead of the program", port, text)
		}
	}
	program.Close()
	another.Close()
	w.running("inuse-host", 1, 60*time.Second)
	w.answered(ask, w.lab.Hosts(), 8263, 6, "task", slots("inuse-mesh", web))
}

// program listens on a port of the host as one of its programs, and answers with a word.
func (w *world) program(h lab.Host, port uint16) net.Listener {
	w.Helper()
	l, err := netns.Listen(w.Context(), filepath.Join("/run/netns", h.Namespace), "tcp", fmt.Sprintf("[::]:%d", port))
	w.must(err)
	w.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			io.WriteString(c, "program")
			c.Close()
		}
	}()
	return l
}

// say returns what the first connection to a port of the host says by itself.
func say(h lab.Host, port uint16) string {
	c, err := net.DialTimeout("tcp", netip.AddrPortFrom(h.Address, port).String(), 5*time.Second)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(5 * time.Second))
	text, _ := io.ReadAll(c)
	return string(text)
}

// clusterMeets: two services that are healthy only once each has an answer of the other find each other by their host
// names, which are their names.
func clusterMeets(w *world) {
	id := w.network("meets")
	members := []string{"meets-one", "meets-two"}
	for i, name := range members {
		w.create(name, 1, attached(id), checkedBy("http://"+members[1-i]+"/", 1000), func(s *swarm.ServiceSpec) {
			s.TaskTemplate.ContainerSpec.Hostname = "{{.Service.Name}}"
		})
	}
	for _, name := range members {
		w.running(name, 1, 30*time.Second)
	}
}
