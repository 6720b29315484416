package input

import (
	"strings"
	"time"
)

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
