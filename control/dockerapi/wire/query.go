package wire

import (
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"shoal/control/api"
)

// farAway is the largest distance from 1970 that a time can have, in seconds.
const farAway = math.MaxInt64/int64(time.Second) - 1

// Time parses a query parameter that is a time: seconds since 1970 with a fraction. It returns the zero time if the
// parameter is missing or 0.
func Time(r *http.Request, name string) (time.Time, error) {
	text := r.URL.Query().Get(name)
	if text == "" || text == "0" {
		return time.Time{}, nil
	}
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, err := strconv.ParseInt(whole, 10, 64)
	nanos, err2 := strconv.ParseUint((fraction + "000000000")[:9], 10, 32)
	if err != nil || err2 != nil {
		return time.Time{}, api.Errorf(api.Invalid, "invalid value %s=%q: use a Unix timestamp", name, text)
	}
	// Events and logs count nanoseconds in an int64, which ends in the year 2262.
	seconds = max(-farAway, min(farAway, seconds))
	return time.Unix(seconds, int64(nanos)), nil
}

// Bool reads a query parameter as Docker does: absent, empty, 0, no, false and
// none are false, all else is true.
func Bool(r *http.Request, name string) bool {
	switch strings.ToLower(strings.TrimSpace(r.URL.Query().Get(name))) {
	case "", "0", "no", "false", "none":
		return false
	}
	return true
}

// StrictBool reads a query parameter that must be a Go truth value; absent is false.
func StrictBool(r *http.Request, name string) (bool, error) {
	text := r.URL.Query().Get(name)
	if text == "" {
		return false, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, api.Errorf(api.Invalid, "invalid value for %s: %s", name, text)
	}
	return value, nil
}

// ObjectVersion reads the parameter version, which every update must have. what is the kind of object, for the error.
func ObjectVersion(r *http.Request, what string) (uint64, error) {
	text := r.URL.Query().Get("version")
	version, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, api.Errorf(api.Invalid, "invalid %s version '%s': %w", what, text, err)
	}
	return version, nil
}
