package dispatch

import (
	"errors"
	"time"

	"shoal/control/rpc"
)

const (
	// returnDoublings is how often a node doubles its delay while the managers are too slow to keep a session.
	returnDoublings = 2
	// stableSession is the age from which a session shows that the leader is not overloaded.
	stableSession = 30 * time.Second
	// A search for the leader slows down after quickSearch, by searchDelayPerNode for each node above smallCluster. The
	// limit is below the time for which a new leader waits for a node that responds to gossip.
	quickSearch, searchDelayPerNode, searchDelayMax = 5 * time.Second, 100 * time.Millisecond, 10 * time.Second
	smallCluster                                    = 10
)

// returnDelay is the longest time for which a node of a cluster waits after a session before it looks for the leader.
func returnDelay(nodes int) time.Duration { return time.Duration(nodes) * returnDelayPerNode }

// returnDelayMax is the same after repeated failures.
func returnDelayMax(nodes int) time.Duration { return returnDelay(nodes) << returnDoublings }

// returnDelayAfter is the longest delay that the leader must expect after a session. The leader does not know how many
// attempts of the node failed before a short session.
func returnDelayAfter(lasted time.Duration, nodes int) time.Duration {
	if lasted >= stableSession {
		return returnDelay(nodes)
	}
	return returnDelayMax(nodes)
}

// searchDelay is the longest additional pause in a search that has lasted for some time. The requests of many nodes
// can take the CPU time that the managers need to elect a leader.
func searchDelay(nodes int, lasted time.Duration) time.Duration {
	return max(0, min(lasted-quickSearch, time.Duration(nodes-smallCluster)*searchDelayPerNode, searchDelayMax))
}

// reconnectPace slows down a node's attempts while the managers are overloaded. Each attempt costs them TLS handshakes,
// so nodes that retry at a fixed rate can keep a slow leader overloaded indefinitely.
type reconnectPace struct{ doublings int }

// window returns the longest delay after an attempt that took the time and ended with err. began reports whether the
// attempt started a session.
func (p *reconnectPace) window(nodes int, began bool, took time.Duration, err error) time.Duration {
	if _, unreachable := errors.AsType[*rpc.NotSentError](err); unreachable && !began {
		return 0 // the attempt cost no manager anything
	}
	if took >= stableSession {
		p.doublings = 0
	}
	window := returnDelay(nodes) << p.doublings
	p.doublings = min(p.doublings+1, returnDoublings)
	return window
}
