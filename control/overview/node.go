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
	if infoError != api.TextNoLeader {
		return Problem{
			ID: "managers", Severity: Error, Kind: KindManagers, Since: now, Reason: infoError,
			Title: "This manager cannot take part in the swarm", Advice: "Another manager shows the current state.",
		}
	}
	return Problem{
		ID: "managers", Severity: Error, Kind: KindManagers, Since: now, Title: "The swarm has no leader",
		Reason: "this manager reaches no majority of the managers, and shows the last state that it knows",
		Advice: "Tasks go on, but none is replaced and nothing can be changed. Bring more than half of the managers " +
			"back. If they are lost for good, run docker swarm init --force-new-cluster on one that is left.",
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
			Reason: "the leader gets no answer from " + m.Addr,
			Advice: "Check that shoald runs there, and that the other managers reach that port. " + quorumAdvice,
		})
	}
	for _, message := range messagesOf(n) {
		if !api.IsNoAddressMessage(message) {
			add("/"+messageKey(message), ofMessage(n, message))
		}
	}
	return f
}

const quorumAdvice = "The swarm needs more than half of its managers."

func (f *Findings) down(n *api.Node) Problem {
	name := n.Description.Hostname
	p := Problem{
		Severity: Error, Kind: KindNodeDown, Since: n.DownSince, Title: "Node " + name + " is down",
		Reason: n.Status.Message, Advice: "Check the machine, its network, and that shoald runs there. ",
	}
	if n.ManagerStatus != nil {
		p.Title = "Manager " + name + " is down"
		p.Advice += quorumAdvice + " If it is gone for good, demote and remove it."
		return p
	}
	p.Advice += "If it is gone for good: docker node rm " + n.ID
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
	{api.OverlapWords, Notice, "has a route that overlaps an overlay network",
		"This matters only to tasks that connect to those hosts."},
	{"busy:", Notice, "is busy", "If that lasts, add a node, or limit the services that use the most."},
	{"repair", Notice, "has repaired its network",
		"Another program changes its network. netctl drift --healed shows what was repaired."},
	{"disk nearly full", Error, "runs out of disk space", "Free space there. docker system df shows what uses it."},
	{"slower", Notice, "has a slow network", "netctl datapath on that node tells more."},
	{"is balanced by", Notice, "balances a service in another way", "netctl lb on that node tells more."},
	{"is not published here", Error, "cannot publish a port", "Stop that program, or publish another port."},
	{"data path", Error, "does not reach other nodes", "netctl datapath on that node tells more."},
	{"IPv6 here", Notice, "has no IPv6", ipv6Advice},
	{"no IPv6 to", Notice, "has no IPv6 to the outside", ipv6Advice},
	{"firewall", Error, "has a firewall in the way", "Allow these packets. netctl drift on that node shows the rules."},
	{"", Error, "reports a fault", "netctl drift and netctl datapath there tell more, as does the log of shoald."},
}

const ipv6Advice = "This matters only to services that use IPv6."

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
