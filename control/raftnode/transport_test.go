package raftnode

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestAbsentManagerGetsOneMessage checks that the library is told of one failure for each absence of a manager: with
// each further one it would wait longer before it sends the manager its entries.
func TestAbsentManagerGetsOneMessage(t *testing.T) {
	gone := listen(t, "127.0.0.1:0")
	addr := raft.ServerAddress(gone.Addr().String())
	if err := gone.Close(); err != nil {
		t.Fatal(err)
	}
	here := raft.NewNetworkTransport(listen(t, "127.0.0.1:0"), 1, time.Second, nil)
	defer here.Close()
	manager := raft.Server{ID: "b", Address: addr}

	for name, event := range map[string]any{
		"answers":      raft.ResumedHeartbeatObservation{PeerID: "b"},
		"is removed":   raft.PeerObservation{Peer: manager, Removed: true},
		"leader lost":  raft.Follower,
		"leader stops": nil,
	} {
		t.Run(name, func(t *testing.T) {
			peers := newPeers()
			peers.observe(&raft.Observation{Data: raft.PeerObservation{Peer: manager}})
			peers.observe(&raft.Observation{Data: raft.FailedHeartbeatObservation{PeerID: "b"}})
			closing := make(chan struct{})
			from := transport{here, peers, newFollowers(&logCache{}, time.Second), nil, closing, nil, nil}
			heartbeat := &raft.AppendEntriesRequest{Term: 1}
			if from.AppendEntries("b", addr, heartbeat, &raft.AppendEntriesResponse{}) == nil {
				t.Error("a heartbeat to nobody succeeded")
			}
			failed := make(chan error, 1)
			go func() {
				q := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 7, PrevLogTerm: 1}
				failed <- from.AppendEntries("b", addr, q, &raft.AppendEntriesResponse{})
			}()
			select {
			case err := <-failed:
				t.Fatalf("returned while the manager is away: %v", err)
			case <-time.After(50 * time.Millisecond):
			}
			if event == nil {
				close(closing)
			} else {
				peers.observe(&raft.Observation{Data: event})
			}
			if err := <-failed; err == nil {
				t.Error("entries for nobody were accepted")
			}
			if name == "is removed" {
				peers.observe(&raft.Observation{Data: raft.FailedHeartbeatObservation{PeerID: "b"}})
				if !peers.answers("b") {
					t.Error("waits for a manager that is no longer one")
				}
			}
		})
	}
}
