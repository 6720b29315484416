package rpc

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"shoal/control/api"
	"shoal/internal/wait"
)

// searchBackoff bounds the pause of LeaderSearch.Pause. Up to half of each pause is random.
var searchBackoff = wait.Backoff{Min: 50 * time.Millisecond, Max: time.Second}

const (
	// askPause is the pause between two attempts of AskLeader.
	askPause = 100 * time.Millisecond
	// avoidTimedOut is how long a search avoids a manager that did not answer in time, if it knows other managers. It
	// does so even if those still name that manager as the leader: another attempt would take as long again.
	avoidTimedOut = 2 * time.Second
	// avoidFailed is the same for a manager that failed otherwise, and that others name as the leader. It is shorter
	// than the time within which a node must report after its stream broke, so that a healthy leader does not declare
	// the node down.
	avoidFailed = 500 * time.Millisecond
)

// LeaderRequest is a request that only the leader answers. It may receive the request twice.
type LeaderRequest struct {
	// Managers returns host:port of every manager that is known now.
	Managers func() []string
	// Path is the route, In the body, and Out takes the answer unless it is nil.
	Path    string
	In, Out any
	// Timeout is how long the search goes on. The last attempt may end later.
	Timeout time.Duration
	// Attempt bounds one attempt on a LAN. Without it, the answer may take any time.
	Attempt time.Duration
	// Again reports whether an error may disappear in a moment, so that the search goes on.
	Again func(error) bool
}

// AskLeader calls the managers in turn, and follows redirects, until one gives an answer that counts: answered is then
// true. Otherwise err is that of the last manager that had time to answer.
func (c *Client) AskLeader(ctx context.Context, r LeaderRequest) (answered bool, err error) {
	search, began := &LeaderSearch{Managers: r.Managers}, time.Now()
	for {
		addr := search.Next(time.Now())
		if addr == "" {
			return true, api.Errorf(api.Unavailable, "this node does not know the address of any manager")
		}
		last := c.attempt(ctx, addr, r)
		if last == nil || !r.Again(last) {
			return true, last
		}
		if err == nil || ctx.Err() == nil {
			err = last
		}
		if search.Follow(addr, last, time.Now()) {
			continue
		}
		if time.Since(began) >= r.Timeout || wait.Sleep(ctx, askPause) != nil {
			return false, err
		}
	}
}

func (c *Client) attempt(ctx context.Context, addr string, r LeaderRequest) error {
	if r.Attempt > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Timeout(addr, r.Attempt))
		defer cancel()
	}
	return c.Call(ctx, addr, http.MethodPost, r.Path, r.In, r.Out)
}

// LeaderSearch selects the manager to call next: the leader that the last manager named, else the known managers in
// turn.
type LeaderSearch struct {
	// Managers returns host:port of every manager that is known now.
	Managers func() []string

	hint     string
	turn     int
	followed bool // Follow has just returned true
	backoff  time.Duration
	avoid    string // the manager that failed last; avoided until the time below
	until    time.Time
	// skipUntil is how long that manager has no turn, unless another one names it as the leader. If it is dead, an
	// attempt takes as long as a new leader waits for a node.
	skipUntil time.Time
}

// Next returns the address of the manager to call, "" when no manager is known.
func (s *LeaderSearch) Next(now time.Time) string {
	if addr := s.hint; addr != "" {
		s.hint = ""
		return addr
	}
	list := s.Managers()
	for range list {
		s.turn++
		if addr := list[s.turn%len(list)]; addr != s.avoid || !now.Before(s.skipUntil) {
			return addr
		}
	}
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

func (s *LeaderSearch) avoided(addr string, now time.Time) bool {
	return addr == s.avoid && now.Before(s.until)
}

// Follow takes the error of the manager that was called. It reports whether that named another one as the leader, which
// the caller must then call without a pause. After two redirects in a row it reports false, and the caller must pause
// first.
func (s *LeaderSearch) Follow(from string, err error, now time.Time) bool {
	redirected := s.redirected(from, err, now)
	s.followed = redirected && !s.followed
	return s.followed
}

// redirected reports whether the error names another manager as the leader, which Next then returns.
func (s *LeaderSearch) redirected(from string, err error, now time.Time) bool {
	var elsewhere *NotLeaderError
	if !errors.As(err, &elsewhere) {
		s.avoid, s.until, s.skipUntil = from, now.Add(avoidFailed), now.Add(avoidTimedOut)
		if TimedOut(err) {
			s.until = now.Add(avoidTimedOut)
		}
		return false
	}
	if elsewhere.Leader == "" || elsewhere.Leader == from || s.avoided(elsewhere.Leader, now) {
		return false
	}
	s.hint = elsewhere.Leader
	return true
}

// TimedOut reports whether a manager did not answer in time.
func TimedOut(err error) bool {
	var late net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &late) && late.Timeout()
}

// Reset makes the next pause a short one. Call it when a leader has answered.
func (s *LeaderSearch) Reset() { s.backoff, s.followed = 0, false }

// Pause waits before the next manager is called, longer each time, or until ctx ends.
func (s *LeaderSearch) Pause(ctx context.Context) {
	s.backoff = searchBackoff.Next(s.backoff)
	wait.Sleep(ctx, s.backoff/2+rand.N(s.backoff/2+1))
}
