package raftnode

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// recordingStream passes every connection that it dials or accepts to a channel.
type recordingStream struct {
	tcp
	conns chan net.Conn
}

func (s recordingStream) record(conn net.Conn, err error) (net.Conn, error) {
	if err == nil {
		s.conns <- conn
	}
	return conn, err
}

func (s recordingStream) Accept() (net.Conn, error) { return s.record(s.tcp.Accept()) }

func (s recordingStream) Dial(addr raft.ServerAddress, wait time.Duration) (net.Conn, error) {
	return s.record(s.tcp.Dial(addr, wait))
}

// A CA rotation closes the pooled connections, first on either side.
func TestRequestsSurviveClosedConnections(t *testing.T) {
	var log syncBuffer
	open := func() (*raft.NetworkTransport, chan net.Conn) {
		stream := recordingStream{listen(t, "127.0.0.1:0"), make(chan net.Conn, 100)}
		return raft.NewNetworkTransportWithLogger(stream, pooledConnections, time.Minute,
			raftLogger(slog.New(slog.NewTextHandler(&log, nil)))), stream.conns
	}
	here, dialed := open()
	there, accepted := open()
	go func() {
		for {
			select {
			case request := <-there.Consumer():
				request.Respond(struct{}{}, nil)
			case <-t.Context().Done():
				return
			}
		}
	}()
	from := transport{NetworkTransport: here, peers: newPeers(), followers: newFollowers(&logCache{}, time.Second),
		votes: &voteGate{}, responded: func(time.Duration) {}}
	addr := there.LocalAddr()
	requests := map[string]func() error{
		"heartbeat": func() error {
			return from.AppendEntries("b", addr, &raft.AppendEntriesRequest{Term: 1}, &raft.AppendEntriesResponse{})
		},
		"vote": func() error {
			return from.RequestVote("b", addr, &raft.RequestVoteRequest{LastLogIndex: 1}, &raft.RequestVoteResponse{})
		},
		"pre-vote": func() error {
			q := &raft.RequestPreVoteRequest{LastLogIndex: 1}
			return from.RequestPreVote("b", addr, q, &raft.RequestPreVoteResponse{})
		},
		"transfer": func() error {
			return from.TimeoutNow("b", addr, &raft.TimeoutNowRequest{}, &raft.TimeoutNowResponse{})
		},
	}
	for name, send := range requests {
		for _, side := range []chan net.Conn{dialed, accepted} {
			if err := send(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			for len(side) > 0 {
				_ = (<-side).Close() // the library may have closed it already
			}
			if err := send(); err != nil {
				t.Errorf("%s on a closed connection: %v", name, err)
			}
		}
	}
	for _, transport := range []*raft.NetworkTransport{here, there} {
		transport.CloseStreams()
		if err := transport.Close(); err != nil {
			t.Error(err)
		}
	}
	if log.has("level=ERROR") {
		t.Errorf("closed connections were logged as errors:\n%s", log.String())
	}
}
