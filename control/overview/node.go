package overview

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

// removeAfter is how long a worker must be down until its removal is offered. A reboot takes less.
const removeAfter = 15 * time.Minute

// OfManager returns the problem for the error that `docker info` shows on this manager. A manager with a fault of its
// own also knows no leader, but the other managers may have one, so it must not suggest a new cluster.
func OfManager(now time.Time, infoError string) Problem {
	if strings.HasPrefix(infoError, api.TextRaftWrite) {
		return Problem{
			ID: "managers", Severity: Error, Kind: KindManagers, Since: now, Reason: infoError,
			Title: "This manager cannot store changes and is showing the last known state", Advice: raftWriteAdvice,
		}
	}
	if infoError != api.TextNoLeader {
		return Problem{
			ID: "managers", Severity: Error, Kind: KindManagers, Since: now, Reason: infoError,
			Title:  "This manager cannot participate in the swarm",
			Advice: "Connect to another manager to see the current state.",
		}
	}
	return Problem{
		ID: "managers", Severity: Error, Kind: KindManagers, Since: now, Title: "The swarm has no leader",
		Reason: "this manager cannot reach a majority of the managers and is showing the last known state",
		Advice: "Tasks keep running, but failed tasks are not replaced and changes are not possible. Bring more than " +
			"half of the managers back online. If they are permanently lost, run docker swarm init " +
			"--force-new-cluster on a remaining manager.",
	}
}

// OfNode returns the problems of a node.
func OfNode(now time.Time, n *api.Node) Findings {
	f := Findings{now: now}
	add := func(key string, p Problem) {
		p.ID, p.NodeID = string(p.Kind)+"/"+n.ID+key, n.ID
		if !slices.ContainsFunc(f.Problems, func(other Problem) bool { return other.ID == p.ID }) {
			f.Problems = append(f.Problems, p)
		}
	}
	if orchestrate.Down(n) {
		add("", f.down(n))
		return f
	}
	if m := n.ManagerStatus; m != nil && m.Reachability == swarm.ReachabilityUnreachable {
		add("", Problem{
			Severity: Error, Kind: KindManagers, Since: n.UpdatedAt,
			Title:  "Manager " + n.Description.Hostname + " is unreachable",
			Reason: "the leader gets no response from " + m.Addr,
			Advice: "Check that shoald is running on that node and that the other managers can reach that port. " +
				quorumAdvice,
		})
	}
	for _, message := range messagesOf(n) {
		if !api.IsNoAddressMessage(message) {
			add("/"+messageKey(message), ofMessage(n, message))
		}
	}
	ofContainers(n, add)
	return f
}

const quorumAdvice = "The swarm needs more than half of its managers to be available."

func (f *Findings) down(n *api.Node) Problem {
	name := n.Description.Hostname
	p := Problem{
		Severity: Error, Kind: KindNodeDown, Since: n.DownSince, Title: "Node " + name + " is down",
		Reason: n.Status.Message,
		Advice: "Check that the machine is up, that its network works, and that shoald is running. ",
	}
	if n.ManagerStatus != nil {
		p.Title = "Manager " + name + " is down"
		p.Advice += quorumAdvice + " If this manager is permanently lost, demote and remove it."
		return p
	}
	p.Advice += "If the node is permanently lost, remove it: docker node rm " + n.ID
	if orchestrate.Drained(n) { // somebody has prepared for it
		p.Severity, p.Title = Notice, "Node "+name+" is drained and down"
	}
	if f.passed(n.DownSince.Add(removeAfter)) {
		p.Remedy = RemoveNode
	}
	return p
}

// messagesOf returns what the node says of itself. Its status has the same messages in one text, which cannot be split:
// they contain the separator.
func messagesOf(n *api.Node) []string {
	if len(n.Capabilities.Messages) > 0 || n.Status.Message == "" || n.Status.State != swarm.NodeStateReady {
		return n.Capabilities.Messages
	}
	return []string{n.Status.Message}
}

// messageKey identifies a message while the numbers in it change.
func messageKey(message string) string {
	words := strings.Join(strings.FieldsFunc(message, unicode.IsDigit), "")
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(words)))
}

// messageClasses class a node's messages by words in them; the first that fits counts. Nodes send only text.
var messageClasses = []struct {
	words         string
	severity      Severity
	title, advice string
}{
	{api.TextRaftWrite, Error, "cannot store changes to the swarm", raftWriteAdvice + " " + quorumAdvice},
	{api.OverlapWords, Notice, "has a route that overlaps an overlay network",
		"This only affects tasks that connect to hosts in that subnet."},
	{"busy:", Notice, "is busy",
		"If the node stays busy, add a node, or set resource limits on the services that use the most."},
	{"repair", Notice, "repaired its network configuration",
		"Another process is changing the node's network configuration. Run netctl drift --healed to see the repairs."},
	{"disk nearly full", Error, "is running out of disk space",
		"Free disk space on that node. Run docker system df to see what uses it."},
	{"slower", Notice, "has reduced network performance", "Run netctl datapath on that node for details."},
	{"is balanced by", Notice, "uses a fallback load balancing method for a service",
		"Run netctl lb on that node for details."},
	{"is not published here", Error, "cannot publish a port",
		"Stop the process that uses the port, or publish another port."},
	{"direct return", Error, "cannot use direct server return", "Run netctl datapath on that node for details."},
	{"data path", Error, "cannot reach other nodes", "Run netctl datapath on that node for details."},
	{"IPv6 here", Notice, "has no IPv6", ipv6Advice},
	{"no IPv6 to", Notice, "has no external IPv6 connectivity", ipv6Advice},
	{"firewall", Error, "has a firewall that blocks traffic",
		"Allow this traffic in the firewall. Run netctl drift on that node to see the rules."},
	{"", Error, "reports a problem",
		"For details, run netctl drift and netctl datapath on that node, and check the shoald log."},
}

const raftWriteAdvice = "Free disk space on the manager, or repair its disk. The manager then recovers automatically."

const ipv6Advice = "This only affects services that use IPv6."

func ofMessage(n *api.Node, message string) Problem {
	p := Problem{Kind: KindNode, Reason: message, Since: n.UpdatedAt}
	for _, c := range messageClasses {
		if strings.Contains(message, c.words) {
			p.Severity, p.Title, p.Advice = c.severity, "Node "+n.Description.Hostname+" "+c.title, c.advice
			break
		}
	}
	return p
}
