package gossip

import (
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shoal/overlay/endpoint"
)

// counters holds the numbers for Stats, counted since Start.
type counters struct {
	eventsIn, eventsOut, eventsFailed atomic.Uint64
	recordsIn, corrupt                atomic.Uint64
	pulls, pullsServed, joinsFailed   atomic.Uint64
	lastEvent                         atomic.Int64

	mu    sync.Mutex
	peers map[string]PeerSync
	// refused is keyed by the node that sent the data.
	refused map[string]Refused
}

// AnyNode is the sender of data that came as a packet, because every node forwards packets.
const AnyNode = "packets"

// Refused counts the refused data that one node sent.
type Refused struct {
	Count uint64
	// Last contains the owner of the last refused data and the reason.
	Last string
	At   time.Time
}

// PeerSync is the result of the last comparison of tables with one member.
type PeerSync struct {
	// At is the time of the last successful comparison, zero if there was none.
	At time.Time
	// Error is the error of the last comparison, empty after a success.
	Error string
}

// Stats describes the state of the gossip for operators.
type Stats struct {
	Members []Member
	// IntentQueue, EventQueue and QueryQueue count the Serf broadcasts that wait to be sent. PublishQueue counts the
	// records that wait for their event.
	IntentQueue, EventQueue, QueryQueue, PublishQueue int
	// Health is memberlist's awareness score: 0 is good, higher is slower.
	Health int
	// EventsIn and EventsOut count Serf events, EventsFailed those that could not be sent.
	EventsIn, EventsOut, EventsFailed uint64
	// RecordsIn counts new records from other nodes, Corrupt messages that could not be decoded.
	RecordsIn, Corrupt uint64
	// Pulls counts pulls from other members, PullsServed those that this node answered.
	Pulls, PullsServed, JoinsFailed uint64
	// LastEvent is the time of the last own event, zero if there was none.
	LastEvent time.Time
	// Behind lists the owners with missing writes.
	Behind []string
	// Peers holds the last comparison of tables with each member, by node id.
	Peers map[string]PeerSync
	// Refused counts refused data by the node that sent it. The key is AnyNode for data from packets.
	Refused map[string]Refused `json:",omitempty"`
	// Digest summarizes the table. DigestSum is equal on nodes with equal tables.
	Digest    endpoint.Digest
	DigestSum uint64
}

// Stats returns the present numbers.
func (g *Gossip) Stats() Stats {
	s := g.serf.stats()
	digest := g.table.Digest()
	g.mu.Lock()
	waiting := len(g.queue)
	g.mu.Unlock()
	c := &g.stats
	out := Stats{
		Members:     g.Members(),
		IntentQueue: atoi(s["intent_queue"]), EventQueue: atoi(s["event_queue"]), QueryQueue: atoi(s["query_queue"]),
		PublishQueue: waiting, Health: atoi(s["health_score"]),
		EventsIn: c.eventsIn.Load(), EventsOut: c.eventsOut.Load(), EventsFailed: c.eventsFailed.Load(),
		RecordsIn: c.recordsIn.Load(), Corrupt: c.corrupt.Load(),
		Pulls: c.pulls.Load(), PullsServed: c.pullsServed.Load(), JoinsFailed: c.joinsFailed.Load(),
		Behind: g.table.IncompleteOwners(), Digest: digest, DigestSum: digest.Sum(),
	}
	if at := c.lastEvent.Load(); at != 0 {
		out.LastEvent = time.Unix(0, at)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	out.Peers, out.Refused = maps.Clone(c.peers), maps.Clone(c.refused)
	return out
}

// noteRefused counts data that a node sent and the table refused. Beyond peersNoted senders it counts further ones as
// AnyNode.
func (c *counters) noteRefused(from string, refused []endpoint.Rejected) {
	if len(refused) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused == nil {
		c.refused = map[string]Refused{}
	}
	if _, known := c.refused[from]; !known && len(c.refused) >= peersNoted {
		from = AnyNode
	}
	c.refused[from] = Refused{
		Count: c.refused[from].Count +
			uint64(len(refused)), Last: refused[len(refused)-1].String(), At: time.Now().UTC(),
	}
}

// peersNoted bounds the nodes in Peers and in Refused.
const peersNoted = 256

func (c *counters) notePull(id string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.peers == nil || len(c.peers) >= peersNoted {
		c.peers = map[string]PeerSync{}
	}
	p := c.peers[id]
	p.Error = ""
	if err != nil {
		p.Error = err.Error()
	} else {
		p.At = time.Now()
	}
	c.peers[id] = p
}

// atoi parses one of Serf's numbers, which are always decimal.
func atoi(s string) int {
	n, _ := strconv.Atoi(s)
	return n
}
