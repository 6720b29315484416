package dispatch

import (
	"context"
	"strconv"
	"testing"
	"time"

	"shoal/control/rpc"
)

func TestReconnectDelayGrowsWhileSessionsFail(t *testing.T) {
	timeout, unreachable := context.DeadlineExceeded, &rpc.NotSentError{}
	var pace reconnectPace
	for _, attempt := range []struct {
		name       string
		began      bool
		took, want time.Duration
		err        error
	}{
		{"a long session ends", true, time.Hour, 4 * time.Second, timeout},
		{"the old leader is unreachable", false, 2 * time.Second, 0, unreachable},
		{"a handshake times out", false, 2 * time.Second, 8 * time.Second, timeout},
		{"a short session ends", true, 5 * time.Second, 16 * time.Second, timeout},
		{"the delay is bounded", false, 4 * time.Second, 16 * time.Second, timeout},
		{"a long session resets the delay", true, stableSession, 4 * time.Second, timeout},
	} {
		if got := pace.window(1000, attempt.began, attempt.took, attempt.err); got != attempt.want {
			t.Errorf("%s: the longest delay is %s, want %s", attempt.name, got, attempt.want)
		}
	}
}

func TestLeaderWaitsForTheReconnectDelay(t *testing.T) {
	const nodes, period = 1000, time.Second
	for _, lasted := range []time.Duration{time.Second, stableSession - 1, stableSession, time.Hour} {
		leader, now := newHeartbeats(), time.Unix(1000, 0)
		for i := range nodes {
			leader.heard(strconv.Itoa(i), now, period)
		}
		leader.streamBroke("0", now, period, lasted)
		node := reconnectPace{doublings: returnDoublings}
		want := node.window(nodes, true, lasted, context.DeadlineExceeded) + (missedMax-1)*period
		if got := leader.deadlines["0"].Sub(now); got != want {
			t.Errorf("after a session of %s, the leader waits %s, want %s", lasted, got, want)
		}
	}
}

func TestOnlyALongSearchInALargeClusterSlowsDown(t *testing.T) {
	for _, c := range []struct {
		nodes        int
		lasted, want time.Duration
	}{
		{5, time.Hour, 0}, {100, 3 * time.Second, 0}, {100, 7 * time.Second, 2 * time.Second},
		{40, time.Hour, 3 * time.Second}, {1000, time.Hour, 10 * time.Second},
	} {
		if got := searchDelay(c.nodes, c.lasted); got != c.want {
			t.Errorf("%+v: the delay is %s", c, got)
		}
	}
}
