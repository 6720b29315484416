package leader

import (
	"context"
	"errors"
	"time"

	"shoal/control/api"
	"shoal/control/rpc"
	"shoal/control/store"
	"shoal/internal/wait"
)

// resyncBackoff is the pause before the loop reads the whole state again after an error.
var resyncBackoff = wait.Backoff{Min: 5 * time.Millisecond, Max: 2 * time.Second}

// backoff decides whether the loop may start over after an error, and how long it waits before that.
type backoff struct {
	rejections int
	pause      time.Duration
}

// reset is called once every operation of a round is committed.
func (b *backoff) reset() { b.rejections, b.pause = 0, 0 }

// tooManyRejections reports whether the store has rejected maxRejections plans in a row.
func (b *backoff) tooManyRejections() bool { return b.rejections >= maxRejections }

// fatal returns nil when starting over can solve err, else err itself, which ends Run.
func (b *backoff) fatal(err error) error {
	var elsewhere *rpc.NotLeaderError
	if errors.As(err, &elsewhere) {
		return err // this manager may lead again by now, but first has to apply what the other one has committed
	}
	lost := errors.Is(err, errResync) || errors.Is(err, store.ErrSlow) || errors.Is(err, store.ErrReplaced)
	switch {
	case lost, api.KindOf(err) == api.Unavailable:
		return nil
	case api.IsRejection(err):
		b.rejections++
		return nil
	}
	return err
}

// wait pauses, each time in a row for twice as long.
func (b *backoff) wait(ctx context.Context) error {
	b.pause = resyncBackoff.Next(b.pause)
	return wait.Sleep(ctx, b.pause)
}
