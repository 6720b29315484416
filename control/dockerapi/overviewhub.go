package dockerapi

import (
	"context"
	"sync"
	"time"

	"shoal/control/api"
	"shoal/control/store"
	"shoal/internal/wait"
)

const (
	// followersMax is how many streams of the overview a manager serves at a time, followersOfUserMax how many of them
	// to one user who is no admin.
	followersMax       = 64
	followersOfUserMax = 16
	// followerLag is how many updates a follower may be behind. Then it gets all rows again.
	followerLag = 32
	// overviewBuffer is how many commits the board may be behind. Then it is made anew.
	overviewBuffer = 4096
	// overviewPause is the least time between two updates; the commits in between make one. The pause grows to
	// overviewRest times what the last update took, so that followers never take more than a quarter of a processor.
	overviewPause = 50 * time.Millisecond
	overviewRest  = 3
)

// overviewHub keeps one board for all followers of the overview. Without any it has neither board nor goroutine.
type overviewHub struct {
	store     func() *store.Store
	lifecycle Lifecycle

	mu        sync.Mutex
	followers map[*follower]bool
	// stop ends the goroutine, unsubscribe the subscription to source that commits come from.
	stop, unsubscribe context.CancelFunc
	source            *store.Store
	commits           <-chan store.Batch
	board             *board
}

// follower is one stream of the overview.
type follower struct {
	// user is "" for an admin.
	user string
	// updates begins with all rows. The hub closes it when the node is no manager any more.
	updates chan boardUpdate
}

// once returns all rows. It shares the board of the followers if there is one, and so the times of their problems.
func (h *overviewHub) once(v *store.View) boardUpdate {
	info := h.lifecycle.Info()
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.board != nil {
		h.board.setInfo(info)
		h.advance()
		return h.board.all()
	}
	b := newBoard(v)
	b.setInfo(info)
	b.refresh(time.Now())
	return b.all()
}

// join adds a follower, who must leave. It returns an Unavailable error if there are too many.
func (h *overviewHub) join(user string, s *store.Store) (*follower, error) {
	info := h.lifecycle.Info()
	h.mu.Lock()
	defer h.mu.Unlock()
	own := 0
	for f := range h.followers {
		if user != "" && f.user == user {
			own++
		}
	}
	if len(h.followers) >= followersMax || own >= followersOfUserMax {
		return nil, api.Errorf(api.Unavailable, "too many clients are watching the cluster status (the limit is "+
			"%d per manager and %d per user): close a client, or use another manager",
			followersMax, followersOfUserMax)
	}
	if h.board == nil {
		var ctx context.Context
		ctx, h.stop = context.WithCancel(context.Background())
		h.followers = map[*follower]bool{}
		h.subscribe(s)
		go h.run(ctx, s)
	}
	h.board.setInfo(info)
	h.advance()
	f := &follower{user, make(chan boardUpdate, followerLag)}
	f.updates <- h.board.all()
	h.followers[f] = true
	return f, nil
}

func (h *overviewHub) leave(f *follower) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.followers[f] {
		h.remove(f)
	}
}

// remove ends a follower's stream, and with the last one all work. The caller holds the lock.
func (h *overviewHub) remove(f *follower) {
	close(f.updates)
	if delete(h.followers, f); len(h.followers) == 0 {
		h.stop()
		h.unsubscribe()
		h.board, h.source, h.commits = nil, nil, nil
	}
}

// subscribe begins a new board from the store. The caller holds the lock.
func (h *overviewHub) subscribe(s *store.Store) {
	ctx, cancel := context.WithCancel(context.Background())
	commits := s.Subscribe(ctx, overviewBuffer) // before the view is taken, so that no commit is missed
	next := newBoard(s.View())
	if h.board != nil {
		h.unsubscribe()
		next.setInfo(h.board.info)
	}
	h.source, h.commits, h.unsubscribe, h.board = s, commits, cancel, next
}

// run updates the board after commits, and once a second for what time alone changes, until ctx ends.
func (h *overviewHub) run(ctx context.Context, s *store.Store) {
	check := time.NewTicker(membershipCheck)
	defer check.Stop()
	for s != nil {
		changed, began := s.Changed(), time.Now()
		h.whileRunning(ctx, h.advance)
		if wait.Sleep(ctx, max(overviewPause, overviewRest*time.Since(began))) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-check.C:
			s = h.checkManager(ctx)
		}
	}
}

// whileRunning calls do with the lock, unless the last follower of ctx's goroutine has left.
func (h *overviewHub) whileRunning(ctx context.Context, do func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ctx.Err() == nil {
		do()
	}
}

// checkManager looks at what no commit tells: whether there is a leader, and which store the node has. It returns that
// store. A node that is no manager any more has none, and ends all streams.
func (h *overviewHub) checkManager(ctx context.Context) *store.Store {
	s, info := h.store(), h.lifecycle.Info()
	h.whileRunning(ctx, func() {
		h.board.setInfo(info)
		switch {
		case s == nil:
			for f := range h.followers {
				h.remove(f)
			}
		case s != h.source:
			h.restart(s)
		}
	})
	return s
}

// advance brings the board up to date, and tells the followers. The caller holds the lock.
func (h *overviewHub) advance() {
	for range len(h.commits) {
		batch := <-h.commits
		if batch.Err != nil {
			h.restart(h.source)
			return
		}
		h.board.note(batch)
	}
	if u := h.board.refresh(time.Now()); len(u.entries) > 0 {
		h.send(u)
	}
}

// restart gives every follower all rows of the store. The caller holds the lock.
func (h *overviewHub) restart(s *store.Store) {
	h.subscribe(s)
	h.board.refresh(time.Now())
	h.send(h.board.all())
}

// send never blocks: a follower whose queue is full gets all rows in place of what it has not read.
func (h *overviewHub) send(u boardUpdate) {
	all := sync.OnceValue(h.board.all)
	for f := range h.followers {
		if !u.full && len(f.updates) < followerLag {
			f.updates <- u
			continue
		}
		for range followerLag {
			select {
			case <-f.updates:
			default:
			}
		}
		f.updates <- all()
	}
}
