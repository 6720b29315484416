package rpc

import (
	"context"
	"io"
	"syscall"
	"testing"
	"time"
)

func TestSearchDoesNotSpin(t *testing.T) {
	now := time.Now()
	s := &LeaderSearch{Managers: func() []string { return []string{"a", "b"} }}
	first := s.Next(now)
	if !s.Follow(first, &NotLeaderError{Leader: "c"}, now) || s.Next(now) != "c" {
		t.Error("a pointer to the leader is not followed at once")
	}
	if s.Follow("c", &NotLeaderError{Leader: "a"}, now) {
		t.Error("a second pointer in a row is followed without a pause")
	}
	if s.Next(now) != "a" {
		t.Error("the second pointer is forgotten")
	}
	if !s.Follow("a", &NotLeaderError{Leader: "c"}, now) || s.Next(now) != "c" {
		t.Error("after a pause, a pointer is not followed at once")
	}
	if s.Follow("a", &NotLeaderError{}, now) ||
		s.Follow("a", &NotLeaderError{Leader: "a"}, now) {
		t.Error("a pointer to nowhere is followed")
	}
	if x, y := s.Next(now), s.Next(now); x == y {
		t.Error("the search does not go round")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 20 {
		s.Pause(ctx)
	}
	if s.backoff != searchBackoff.Max {
		t.Errorf("back-off %s", s.backoff)
	}
}

func TestSearchAvoidsWhoJustDied(t *testing.T) {
	now := time.Now()
	list := []string{"a", "b", "c"}
	s := &LeaderSearch{Managers: func() []string { return list }}
	s.Follow("a", context.DeadlineExceeded, now)
	for range 5 {
		if s.Next(now) == "a" {
			t.Fatal("the dead manager is tried at once")
		}
	}
	if s.Follow("b", &NotLeaderError{Leader: "a"}, now) || s.Next(now) == "a" {
		t.Error("an outdated pointer to the dead manager is followed")
	}
	if !s.Follow("b", &NotLeaderError{Leader: "a"}, now.Add(avoidTimedOut)) {
		t.Error("the manager is avoided for too long")
	}
	for _, err := range []error{io.EOF, syscall.ECONNREFUSED} {
		s := &LeaderSearch{Managers: func() []string { return list }}
		s.Follow("a", err, now)
		soon := now.Add(3 * time.Second / 4)
		if s.Next(now) == "a" || !s.Follow("b", &NotLeaderError{Leader: "a"}, soon) || s.Next(soon) != "a" {
			t.Errorf("after %v the leader is not found again while it waits for this node", err)
		}
	}
	s = &LeaderSearch{Managers: func() []string { return []string{"a"} }}
	s.Follow("a", context.DeadlineExceeded, now)
	if s.Next(now) != "a" {
		t.Error("the only manager is avoided")
	}
	s = &LeaderSearch{Managers: func() []string { return nil }}
	if s.Next(now) != "" {
		t.Error("a manager out of nothing")
	}
}

// TestSearchDoesNotCallTheDeadLeaderUnasked: its machine may be silent, and the new leader does not wait that long.
func TestSearchDoesNotCallTheDeadLeaderUnasked(t *testing.T) {
	now := time.Now()
	s := &LeaderSearch{Managers: func() []string { return []string{"a", "b", "c"} }}
	s.Follow("a", io.EOF, now)
	for at := now; at.Before(now.Add(avoidTimedOut)); at = at.Add(100 * time.Millisecond) {
		next := s.Next(at)
		if s.Follow(next, &NotLeaderError{}, at); next == "a" {
			t.Fatalf("it is called after %s, while the others elect", at.Sub(now))
		}
	}
}
