package api

import "time"

// ClockCorrection is the smallest difference between a stored time and the leader's clock that counts as the
// correction of a wrong clock. The clocks of two nodes may differ by less.
const ClockCorrection = 3 * time.Hour

// Ahead reports whether a clock that was far ahead has recorded the time of an event.
func Ahead(now, recorded time.Time) bool { return recorded.After(now.Add(ClockCorrection)) }

// Deadline returns the end of a wait that began at a recorded time. If a wrong clock has recorded that time, the wait
// is over. Otherwise it could last for years after the clock was corrected.
func Deadline(now, began time.Time, wait time.Duration) time.Time {
	if Ahead(now, began) {
		return now
	}
	return began.Add(wait)
}
