package wait

import (
	"math"
	"net/http"
	"strconv"
	"time"
)

// RetryAfter returns the delay in the value of a Retry-After header, which is a number of seconds or a date. It also
// accepts fractions of a second. The caller must limit the delay.
func RetryAfter(now time.Time, value string) (delay time.Duration, valid bool) {
	if seconds, err := strconv.ParseFloat(value, 64); err == nil && seconds >= 0 && seconds <= math.MaxUint32 {
		return time.Duration(seconds * float64(time.Second)), true
	}
	if date, err := http.ParseTime(value); err == nil {
		return date.Sub(now), true
	}
	return 0, false
}
