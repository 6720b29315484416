//go:build lab

package tunnel

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"shoal/overlay/rtnl"
	"shoal/test/framework/lab"
	"shoal/test/framework/need"
)

// TestJoin joins homes to a cluster of the public manager h1 and the worker h2 behind 1:1 NAT. h3 to h6 have the same
// private address, and h7 shares the home of h6.
func TestJoin(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 0, 2, "public", "1to1", "preserve", "preserve@3", "random@3", "double@3", "h6")
	h := c.h
	c.enableUFW()
	c.initSwarm(h[1], h[1].Public)
	c.netctl(h[2], c.joinArgs()+fmt.Sprintf("--advertise-addr %s %s", h[2].Public, h[1].Public))
	c.deploy(h[6], "")
	start := time.Now()
	c.join(h[6])
	c.measure("join to the first request", start, c.mesh(h[1]))
	c.join(h[3], h[4], h[5], h[7])
	c.step("AllPairs", (*cluster).allPairs)
	c.step("MeshBehindOneToOneNAT", func(c *cluster) { c.eventually("a response", c.mesh(h[2])) })
	c.step("FastPathBehindOneToOneNAT", func(c *cluster) {
		id := strings.TrimSpace(c.netctl(h[1], "network inspect -f {{.ID}} app"))
		traffic := c.reaches(h[2], h[5], c.tasks())
		c.eventually("eBPF forwards", func() error { return h[2].BypassesVXLAN(c.Context(), id, traffic) })
	})
	c.features(h[1], h[6], h[5])
	c.step("OutboundGateway", func(c *cluster) { c.sendsThrough(h[1], h[2], h[5], h[6]) })
	c.step("Paths", func(c *cluster) {
		for _, pair := range [][2]int{{1, 6}, {2, 5}, {3, 4}, {6, 7}} {
			c.awaitPath(h[pair[0]], h[pair[1]], direct)
		}
		c.awaitPath(h[3], h[5], relayed+"h1")
		c.awaitPath(h[5], h[6], relayed+"h1")
	})
	c.step("DirectPathFails", directPathFails)
	c.step("AddressChanges", addressChanges)
	c.step("OutageRestartsNoTask", outageRestartsNoTask)
	c.step("RelayReboots", relayReboots)
	c.step("JoinWithoutFlagWarns", func(c *cluster) {
		c.leave(h[5])
		c.checkCapture(false)
		c.sh(h[1], "iptables -I INPUT -p tcp --dport 2377 -j ACCEPT")
		c.closeCaptures() // an ordinary node uses no tunnel
		if out := c.netctl(h[5], c.joinArgs()+h[1].Public.String()); !strings.Contains(out, "--tunnel") {
			c.Errorf("the join does not mention the flag: %s", out)
		}
		c.prints(h[1], "status", "h5 is behind NAT")
	})
}

// Patterns for the paths in the output of netctl tunnels.
const direct, relayed = "direct", "via "

// awaitPath waits until both nodes report a path to each other.
func (c *cluster) awaitPath(a, b lab.Host, path string) {
	c.Helper()
	c.prints(a, "tunnels", "^"+b.Name+" .*"+path)
	c.prints(b, "tunnels", "^"+a.Name+" .*"+path)
}

func directPathFails(c *cluster) {
	a, b, tasks := c.h[3], c.h[4], c.tasks()
	c.must(c.lab.Block(c.Context(), a, b))
	c.measure("recovery after a direct path fails", time.Now(), c.reaches(a, b, tasks))
	c.awaitPath(a, b, relayed+"h1")
	c.must(c.lab.Unblock(c.Context(), a, b))
	c.awaitPath(a, b, direct)
}

func addressChanges(c *cluster) {
	c.eventually("a response", c.mesh(c.h[1]))
	address, err := c.lab.Renumber(c.Context(), c.h[6], 106)
	c.must(err)
	c.measure("recovery after an address change", time.Now(), c.mesh(c.h[1]))
	c.prints(c.h[1], "tunnels", "^h6 .*"+address.String())
	c.allPairs()
}

func outageRestartsNoTask(c *cluster) {
	const list = "service ps -q --filter desired-state=running site"
	home, before, site := c.h[6], c.tasks(), c.netctl(c.h[1], list)
	c.must(c.lab.Offline(c.Context(), home))
	over := time.After(20 * time.Second)
	if c.mesh(c.h[1])() == nil {
		c.Error("the home is reachable during its outage")
	}
	<-over
	c.must(c.lab.Online(c.Context(), home))
	c.measure("recovery after an outage", time.Now(), c.mesh(c.h[1]))
	c.allPairs()
	for _, name := range []string{"h6", "h7"} { // exec requires the node's control connection
		c.prints(c.h[1], "exec "+before[name].container+" /whoami get http://site", "^node=h6")
	}
	if after := c.tasks(); !maps.Equal(before, after) || site != c.netctl(c.h[1], list) {
		c.Errorf("the outage replaced tasks:\n%s", c.netctl(c.h[1], "service ps all site"))
	}
}

// relayReboots cuts the power of the relay. It is the only manager, so the paths must recover without quorum.
func relayReboots(c *cluster) {
	a, b, tasks := c.h[5], c.h[6], c.tasks()
	c.awaitPath(a, b, relayed+"h1")
	start := time.Now()
	c.must(c.lab.PowerCut(c.Context(), c.h[1]))
	c.measure("recovery after the relay fails", start, c.reaches(a, b, tasks))
	c.awaitPath(a, b, relayed+"h2")
	c.boot("the public manager", c.h[1], c.h[1])
}

// boot starts a host after a power cut, with only the user's firewall rules in its kernel. It waits until all traffic
// works.
func (c *cluster) boot(what string, h, entry lab.Host) {
	rules := h.Dir + "/iptables"
	c.sh(h, "iptables-save -t filter | sed /SHOAL-/d > "+rules)
	c.checkCapture(false)
	c.must(c.lab.ClearKernel(c.Context(), h))
	c.sh(h, "iptables-restore < "+rules+"; "+strictFilter)
	capture, err := c.lab.Capture(h)
	c.must(err)
	c.must(c.captures[h].Close())
	c.captures[h] = capture
	start := time.Now()
	c.must(c.lab.Heal(c.Context()))
	c.measure("recovery after the start of "+what, start, c.mesh(entry))
	c.allPairs()
}

// TestConnect connects the public hosts h3 and h4 to a cluster at home, behind each kind of NAT.
func TestConnect(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{lab.Double, lab.Preserving, lab.Random} {
		t.Run(kind, func(t *testing.T) {
			c := newCluster(t, 1, 2, kind, "h1", "public", "1to1")
			h := c.h
			c.enableUFW()
			c.initSwarm(h[1], h[1].Address)
			c.netctl(h[2], c.joinArgs()+h[1].Address.String())
			c.deploy(h[2], "")
			start := time.Now()
			c.connect(h[3])
			c.measure("join to the first request", start, c.mesh(h[3]))
			c.connect(h[4])
			c.eventually("a response through 1:1 NAT", c.mesh(h[4]))
			c.step("AllPairs", (*cluster).allPairs)
			if kind == lab.Random {
				c.step("SlowLink", func(c *cluster) { c.worksOnSlowLink(h[1], h[3]) })
			}
			if kind != lab.Double {
				return
			}
			c.features(h[3], h[2], h[4])
			c.step("EntryPointReboots", func(c *cluster) {
				c.must(c.lab.PowerCut(c.Context(), h[3]))
				c.boot("the public tunnel node", h[3], h[3])
			})
			c.step("Damage", func(c *cluster) { c.survivesDamage(h[2], h[3]) })
		})
	}
}

// TestPrivateLeader joins h3 through the follower h1. The managers use their private addresses, and the leader h2 has
// no public address.
func TestPrivateLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, 2, "1to1", "h1", "double")
	h := c.h
	c.initSwarm(h[2], h[2].Address)
	c.netctl(h[1], fmt.Sprintf("swarm join --token %s %s", c.netctl(h[2], "swarm join-token -q manager"), h[2].Address))
	c.prints(h[1], "node ls", "h2 .*Leader")
	c.step("JoinWaitsForUDPPort", joinWaitsForUDPPort)
	c.deploy(h[3], "")
	c.step("AllPairs", func(c *cluster) {
		c.allPairs()
		c.awaitPath(h[2], h[3], relayed+"h1")
	})
	c.step("HomeReboots", func(c *cluster) {
		c.must(c.lab.PowerCut(c.Context(), h[3]))
		c.boot("the node at home", h[3], h[1])
	})
	c.step("CrashPoints", func(c *cluster) { c.sendsAtCrashPoints(h[3]) })
	c.step("Kills", func(c *cluster) { c.recoversFromKills(h[3]) })
}

func joinWaitsForUDPPort(c *cluster) {
	const rule = " INPUT -p udp --dport 7949 -j DROP"
	manager := c.h[1]
	c.sh(manager, "iptables -I"+rule)
	closePort := c.openJoinPort(manager)
	out, err := c.try(c.h[3], c.joinArgs()+"--tunnel "+manager.Public.String())
	closePort()
	if err == nil || !strings.Contains(out, manager.Public.String()) || !strings.Contains(out, "7949/udp") {
		c.Errorf("the join must fail, and name the address and the port: %s", out)
	}
	c.sh(manager, "iptables -D"+rule)
	c.prints(manager, "node ls", "h3 .*Ready")
}

// TestEncryptedNetwork uses the kernel's WireGuard in both join directions, on direct paths and on a relayed path.
func TestEncryptedNetwork(t *testing.T) {
	need.Feature(t, "wireguard", rtnl.ProbeWireGuard(t.Context()))
	c := newCluster(t, 3, 1, "1to1", "double", "public")
	h := c.h
	c.enableUFW()
	c.must(c.lab.Block(t.Context(), h[2], h[3]))
	c.initSwarm(h[1], h[1].Public)
	c.join(h[2])
	c.connect(h[3])
	c.deploy(h[2], "--opt encrypted")
	c.allPairs()
	c.eventually("a response", c.mesh(h[3]))
	c.checkCapture(false)
}
