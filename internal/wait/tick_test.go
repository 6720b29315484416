package wait

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestPeriodsShareTheirTicks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		start := []time.Time{origin, time.Unix(0, 0)}[random.IntN(2)] // the real clock, or a simulated clock
		now := start.Add(time.Duration(random.Int64N(int64(time.Hour))))
		period := time.Duration(1+random.IntN(10)) * time.Second
		tick := NextTick(now, period)
		if wait := tick.Sub(now); wait <= 0 || wait > period {
			t.Fatalf("the next tick of %s is %s away", period, wait)
		}
		if short := NextTick(tick.Add(-time.Millisecond), time.Second); !short.Equal(tick) {
			t.Fatalf("a tick of %s misses the ticks of one second by %s", period, short.Sub(tick))
		}
	}
}
