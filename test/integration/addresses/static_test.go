//go:build lab

package addresses

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
)

var staticAddrs = []netip.Addr{netip.MustParseAddr("10.50.0.53"), netip.MustParseAddr("fd00:50::53")}

func TestStaticAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "static", 161)
	c.createNetwork("back", "overlay", network.IPAMConfig{Subnet: netip.MustParsePrefix("10.50.0.0/24")},
		network.IPAMConfig{Subnet: netip.MustParsePrefix("fd00:50::/64")})
	peer := c.create("peer", 1, lab.Attached("back"), lab.On("h1"))[0]
	label := labeled(labels.Address, "10.50.0.53, fd00:50::53")
	task := c.create("db", 1, lab.Attached("back"), lab.On("h2"), label, lab.Published(8080, network.TCP))[0]
	serves := func(c *cluster) {
		c.Helper()
		for i, addr := range staticAddrs {
			c.expect(namespaceOf(peer), addr, c.reply(task))
			c.expect(namespaceOf(task), peer.NetworksAttachments[0].Addresses[i].Addr(), client(addr))
		}
	}
	replace := func(c *cluster, options ...lab.Option) {
		c.Helper()
		c.update("db", options...)
		task = c.running("db", 1, &task)[0]
		serves(c)
	}
	c.step("both directions", serves)
	c.step("a conflict names the holder", func(c *cluster) {
		err := c.lab.Call(c.Context(), http.MethodPost, "/services/create",
			lab.Service("second", 1, lab.Attached("back"), label), nil)
		if !strings.Contains(fmt.Sprint(err), "already used by service db") {
			c.Fatalf("got %v", err)
		}
	})
	c.step("start-first update on the same node", func(c *cluster) {
		replace(c, func(s *swarm.ServiceSpec) {
			s.UpdateConfig = &swarm.UpdateConfig{Order: swarm.UpdateOrderStartFirst}
			s.TaskTemplate.ForceUpdate++
		})
	})
	c.step("move to the client's node", func(c *cluster) { replace(c, lab.On("h1")) })
	c.step("virtual IP of several replicas", func(c *cluster) {
		c.update("db", replicas(2), lab.On("h4"))
		tasks := c.running("db", 2, &task)
		for _, replica := range tasks {
			c.expect(namespaceOf(peer), staticAddrs[0], c.reply(replica))
		}
		c.update("db", replicas(1))
		c.eventually("a task with the address", func() error {
			task = c.running("db", 1, nil)[0]
			if task.ID == tasks[0].ID || task.ID == tasks[1].ID {
				return fmt.Errorf("task %s has another address", task.ID)
			}
			return nil
		})
		serves(c)
	})
	c.step("the node is lost and returns", func(c *cluster) {
		c.update("db", func(s *swarm.ServiceSpec) { s.TaskTemplate.Placement = nil })
		c.must(c.lab.Unplug(c.Context(), c.h4))
		task = c.running("db", 1, &task)[0]
		serves(c)
		c.must(c.lab.Heal(c.Context()))
		serves(c)
	})
	c.step("removed and created again", func(c *cluster) {
		c.remove("db")
		task = c.create("db2", 1, lab.Attached("back"), label)[0]
		serves(c)
	})
}
