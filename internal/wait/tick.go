package wait

import (
	"context"
	"time"
)

// TickSlot is the resolution of the ticks on the wall clock. The heartbeats of nodes with synchronized clocks then wake
// the leader at most 20 times per second, and not once for each node.
const TickSlot = 50 * time.Millisecond

// origin is the time of the first tick of every period. It differs between processes, so nodes do not act together.
var origin = func() time.Time {
	now := time.Now()
	return now.Add(now.Truncate(TickSlot).Sub(now)) // unlike Truncate, Add keeps the monotonic clock
}()

// NextTick returns the first tick of a period after t. All loops of a process share the ticks, so periodic work whose
// periods are multiples of each other wakes the process only once. A wakeup costs more CPU time than most of that work.
func NextTick(t time.Time, period time.Duration) time.Time {
	if t.Before(origin) { // a simulated clock, whose ticks must not depend on the start of the process
		return t.Truncate(period).Add(period)
	}
	return t.Add(period - t.Sub(origin)%period)
}

// UntilTick returns the time until the next tick of a period.
func UntilTick(period time.Duration) time.Duration { return time.Until(NextTick(time.Now(), period)) }

// Tick returns nil at the next tick of a period, or the error of ctx if that ends first.
func Tick(ctx context.Context, period time.Duration) error { return Sleep(ctx, UntilTick(period)) }
