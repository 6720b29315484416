package overview

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"pgregory.net/rapid"

	"shoal/control/api"
	"shoal/control/api/problem"
)

// nodeMessages contains the messages of released nodes, which report no codes.
var nodeMessages = map[string]api.ProblemCode{
	"port 8080/tcp of web is not published here: nginx (process 7) is using it":       problem.PortInUse,
	"port 8080/tcp of web is not published here: container db has it":                 problem.PortInUse,
	"service web is balanced by rr: the kernel has no IPVS":                           problem.BalancerFallback,
	"data path to node h2 (192.0.2.2): no reply: allow UDP port 4789":                 problem.DataPathBroken,
	"data path: problems with 3 more nodes":                                           problem.DataPathBroken,
	"data path: this node's NIC corrupts the checksums of tunneled packets":           problem.NetworkSlow,
	"networks are slower than they could be: attach to net1: no space left":           problem.NetworkSlow,
	"direct return is not in use for replies from tasks on h2, because those nodes":   problem.DirectReturnFailed,
	"ports 7946/udp, 4789/udp of this node: blocked for h2 by policy drop":            problem.FirewallBlocks,
	"port 4789/udp of this node: blocked for h2 by policy drop":                       problem.FirewallBlocks,
	"failed to configure network net1: file exists":                                   problem.NetworkSetupFailed,
	"subnet 10.0.1.0/24 of network net1 overlaps 10.0.0.0/8 on interface eth0":        problem.OverlaySubnetConflict,
	"the gateway subnet 172.18.0.0/16 overlaps 172.18.0.0/24 on interface eth0":       problem.HostSubnetConflict,
	"busy: the node has reached 90% CPU usage, so new tasks prefer other nodes":       problem.NodeBusy,
	"disk nearly full: the file system that stores the node's state has reached 90%":  problem.DiskNearlyFull,
	"tasks have no IPv6 here: the kernel does not support IPv6":                       problem.NoIPv6,
	"tasks have no IPv6 to or from external networks: disable_ipv6 is set":            problem.NoExternalIPv6,
	"tasks can spoof each other's addresses: operation not supported":                 problem.SpoofingPossible,
	"failed to write the Raft log: no space left on device":                           problem.RaftWriteFailed,
	"a message about web that only a later release sends, and that has no known code": problem.UnknownCondition,
}

// taskErrors contains the errors of released nodes and managers, which report no causes.
var taskErrors = []struct {
	state swarm.TaskState
	text  string
	cause api.ProblemCode
}{
	{swarm.TaskStateRejected, "No such image: shop/image1:latest: access denied", problem.CauseImage},
	{swarm.TaskStateRejected, `invalid mount config for type "bind": /srv/web does not exist`, problem.CauseMount},
	{swarm.TaskStateRejected, "set up the network of task web.1: network net1 is gone", problem.CauseRejected},
	{swarm.TaskStateFailed, "task: non-zero exit (137): out of memory", problem.CauseOutOfMemory},
	{swarm.TaskStateFailed, "task: non-zero exit (1): unhealthy container: db is down", problem.CauseUnhealthy},
	{swarm.TaskStateFailed, `exec: "web": executable file not found in $PATH`, problem.CauseFailed},
	{swarm.TaskStatePending, "no suitable node (missing plugin on 2 nodes: image1)", problem.CausePlugin},
	{swarm.TaskStatePending, "no suitable node (1 node is busy; host-mode port already in use on 1 node)",
		problem.CauseHostPort},
	{swarm.TaskStateStarting, "takes no requests yet: waiting until 80/tcp accepts", problem.CauseNotListening},
}

func (w *world) problems() []Problem {
	return slices.Concat(OfService(now, w, w.web, w.tasks).Problems, OfNode(now, w.h1, nil).Problems,
		OfNode(now, w.h2, nil).Problems)
}

// problemWorlds returns the worlds of the other tests, and each message above with and without its code.
func problemWorlds(t *testing.T) (worlds []*world) {
	add := func(build func(*world)) []Problem {
		w := newWorld()
		build(w)
		worlds = append(worlds, w)
		return w.problems()
	}
	for _, c := range slices.Concat(failures, waits) {
		add(c.build)
	}
	for _, coded := range []bool{false, true} {
		for text, code := range nodeMessages {
			got := add(func(w *world) {
				w.h1.Capabilities.Messages = []string{text}
				if coded { // the text must be irrelevant
					w.h1.Capabilities.Conditions = problem.Conditions(code, "busy: "+text)
				}
			})
			if len(got) != 1 || got[0].Code != code {
				t.Errorf("%q: got %+v, want the code %s", text, got, code)
			}
		}
		for _, e := range taskErrors {
			got := add(func(w *world) {
				if task := w.task(1, e.state, 60, e.text); coded {
					task.Cause, task.Status.Err = e.cause, "No such image: "+e.text
				}
			})
			if len(got) != 1 || got[0].Cause != e.cause {
				t.Errorf("%q: got %+v, want the cause %s", e.text, got, e.cause)
			}
		}
	}
	return worlds
}

// userNames matches the names of the services, nodes, images and networks in the worlds.
var userNames = regexp.MustCompile(`\b(web|db|h1|h2|image1|net1)\b`)

func renamed[T any](t *rapid.T, value T, rename func(string) string) (out T) {
	raw, err := json.Marshal(value)
	if err == nil {
		err = json.Unmarshal([]byte(rename(string(raw))), &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestNamesDoNotChangeProblems(t *testing.T) {
	worlds := problemWorlds(t)
	word := rapid.SampledFrom(strings.Fields("repair amount mount image registry pull memory unhealthy firewall " +
		"slower busy stays plugin port resources 7"))
	rapid.Check(t, func(t *rapid.T) {
		names := map[string]string{}
		for _, name := range []string{"web", "db", "h1", "h2", "image1", "net1"} {
			names[name] = strings.Join(append(rapid.SliceOfN(word, 1, 6).Draw(t, name), name), "_")
		}
		rename := func(text string) string {
			return userNames.ReplaceAllStringFunc(text, func(name string) string { return names[name] })
		}
		for _, w := range rapid.SliceOfN(rapid.SampledFrom(worlds), 20, 20).Draw(t, "worlds") {
			other := &world{web: renamed(t, w.web, rename), h1: renamed(t, w.h1, rename), h2: renamed(t, w.h2, rename),
				others: renamed(t, w.others, rename), tasks: renamed(t, w.tasks, rename)}
			same := func(a, b Problem) bool {
				return a.Code == b.Code && a.Cause == b.Cause && a.Severity == b.Severity && a.Remedy == b.Remedy &&
					rename(a.Title) == b.Title && rename(a.Advice) == b.Advice
			}
			if before, after := w.problems(), other.problems(); !slices.EqualFunc(before, after, same) {
				t.Fatalf("before: %+v\nafter: %+v", before, after)
			}
		}
	})
}

func TestSimilarNamesAreSeparateProblems(t *testing.T) {
	n := newNode("h1")
	for _, service := range []string{"web1", "web2"} {
		n.Capabilities.Conditions = append(n.Capabilities.Conditions,
			problem.Unpublished(problem.PortInUse, problem.PortObject(80, "tcp", service), "nginx is using it"))
	}
	if got := OfNode(now, n, nil).Problems; len(got) != 2 {
		t.Errorf("got %+v, want a problem for each service", got)
	}
}

func TestCodesOfLaterReleasesAreErrors(t *testing.T) {
	n := newNode("h1")
	n.Capabilities.Conditions = problem.Conditions("from-a-later-release", "something is wrong")
	check(t, OfNode(now, n, nil), "error node …Node h1 reports a problem: something is wrong [h1]")
}
