package raftnode

import (
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"shoal/control/rpc"
	"shoal/internal/wait"
)

// transport sends a member that is away one message with log entries, and the next when the member answers heartbeats
// again. The library would send on and double its pause with every attempt, up to 10 s: a manager that comes back would
// get no entries for as long again as it was away.
type transport struct {
	*raft.NetworkTransport
	peers     *peers
	followers *followers
	votes     *voteGate
	closing   <-chan struct{}
	// responded is called with the round-trip time of each heartbeat.
	responded func(time.Duration)
	requests  <-chan raft.RPC
}

// Consumer implements raft.Transport.
func (t transport) Consumer() <-chan raft.RPC { return t.requests }

// forwardRequests passes the requests of other managers to the library until the member stops.
func (n *Node) forwardRequests() {
	for {
		select {
		case request := <-n.transport.Consumer():
			if n.intercept(request) {
				continue
			}
			n.forwarding <- struct{}{}
			select {
			case n.requests <- request:
			case <-n.stopping:
			}
			<-n.forwarding
		case <-n.stopping:
			return
		}
	}
}

// AppendEntries implements raft.Transport. It sends as many of the entries as fit into maxMessage, and leaves only
// those in q: the library goes on behind them.
func (t transport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, q *raft.AppendEntriesRequest, reply *raft.AppendEntriesResponse,
) error {
	if t.hold(id, q) {
		*reply = raft.AppendEntriesResponse{Term: q.Term, LastLog: q.PrevLogEntry, Success: true}
		return nil
	}
	q.Entries = firstBytes(q.Entries, maxMessage)
	sent := time.Now()
	err := redial(func() error { return t.NetworkTransport.AppendEntries(id, addr, q, reply) })
	if err == nil && isHeartbeat(q) && t.peers.answers(id) { // the first response after an outage includes its end
		t.responded(time.Since(sent))
	}
	t.followers.record(id, q, err == nil && reply.Success)
	if err != nil && !isHeartbeat(q) {
		t.peers.awaitAnswer(id, t.closing)
	}
	return err
}

// firstBytes returns the first entries whose data has at most so many bytes, but at least one entry.
func firstBytes(entries []*raft.Log, most int) []*raft.Log {
	bytes := 0
	for i, e := range entries {
		if bytes += len(e.Data); i > 0 && bytes > most {
			return entries[:i]
		}
	}
	return entries
}

// InstallSnapshot implements raft.Transport.
func (t transport) InstallSnapshot(
	id raft.ServerID, addr raft.ServerAddress, q *raft.InstallSnapshotRequest, reply *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	err := t.NetworkTransport.InstallSnapshot(id, addr, q, reply, data)
	if err != nil {
		t.peers.awaitAnswer(id, t.closing)
	}
	return err
}

// isHeartbeat tells a heartbeat from a message with log entries or a commit index, as the library's receiver does.
func isHeartbeat(q *raft.AppendEntriesRequest) bool {
	return q.PrevLogEntry == 0 && q.PrevLogTerm == 0 && len(q.Entries) == 0 && q.LeaderCommitIndex == 0
}

// streams is a raft.StreamLayer that keeps its connections: when the library closes, it leaves open those that it
// accepted and those that it keeps for reuse.
type streams struct {
	raft.StreamLayer
	rpc.Conns
	refusing atomic.Bool // Accept closes every connection at once
	// disconnected is when an accepted connection was last closed, nil for never.
	disconnected atomic.Pointer[time.Time]
	onDisconnect chan<- struct{}
	// extension is the time.Duration that is added to the deadline of each request.
	extension atomic.Int64
}

// acceptedConn records when it is closed. The library closes a connection as soon as the other manager does.
type acceptedConn struct {
	net.Conn
	of *streams
}

// Close closes the connection.
func (c acceptedConn) Close() error {
	c.of.disconnected.Store(new(time.Now()))
	wait.Wake(c.of.onDisconnect)
	return c.Conn.Close()
}

// Accept waits for a connection of another manager.
func (s *streams) Accept() (net.Conn, error) {
	for {
		conn, err := s.StreamLayer.Accept()
		if err != nil {
			return nil, err
		}
		if !s.refusing.Load() {
			return s.Keep(acceptedConn{conn, s})
		}
		_ = conn.Close() // the other manager tries again
	}
}

// Dial connects to another manager.
func (s *streams) Dial(addr raft.ServerAddress, wait time.Duration) (net.Conn, error) {
	conn, err := s.StreamLayer.Dial(addr, wait)
	if err != nil {
		return nil, err
	}
	return s.Keep(dialedConn{conn, s})
}
