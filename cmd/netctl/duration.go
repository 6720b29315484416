package main

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// longDuration is a flag for a duration that may begin with a number of days, such as 30d or 1d12h.
type longDuration time.Duration

// Set implements pflag.Value.
func (d *longDuration) Set(text string) error {
	invalid := errors.New("use a duration such as 30d, 12h or 1d12h")
	number, rest, hasDays := strings.Cut(strings.ToLower(strings.TrimSpace(text)), "d")
	if !hasDays {
		number, rest = "0", number
	} else if rest == "" {
		rest = "0"
	}
	days, errDays := strconv.ParseFloat(number, 64)
	more, errMore := time.ParseDuration(rest)
	total := days*float64(day) + float64(more)
	if errDays != nil || errMore != nil || !(math.Abs(total) < math.MaxInt64) { // also rejects NaN
		return invalid
	}
	*d = longDuration(time.Duration(days*float64(day)) + more)
	return nil
}

// String implements pflag.Value.
func (d *longDuration) String() string {
	if value := time.Duration(*d); value%day != 0 {
		return value.String()
	}
	return strconv.Itoa(int(time.Duration(*d)/day)) + "d"
}

// Type implements pflag.Value.
func (*longDuration) Type() string { return "duration" }
