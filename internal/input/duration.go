package input

import (
	"strconv"
	"strings"
	"time"
)

// ParseDuration is like time.ParseDuration, but also accepts a whole number of days, such as 30d.
func ParseDuration(text string) (time.Duration, error) {
	if number, inDays := strings.CutSuffix(text, "d"); inDays {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			return time.Duration(days) * 24 * time.Hour, nil
		}
	}
	return time.ParseDuration(text)
}

// FormatDuration formats a duration without trailing zeros: 168h, not 168h0m0s.
func FormatDuration(d time.Duration) string {
	text := d.String()
	for _, end := range []string{"m0s", "h0m"} {
		if strings.HasSuffix(text, end) {
			text = text[:len(text)-len("0s")]
		}
	}
	return text
}
