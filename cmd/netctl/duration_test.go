package main

import (
	"testing"
	"time"
)

func TestLongDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"30d": 30 * day, "1d12h": 36 * time.Hour, "0.5D": 12 * time.Hour, "90m": 90 * time.Minute, "8760h": 365 * day,
		"": 0, "d": 0, "30": 0, "30 days": 0, "nand": 0, "1e9d": 0,
	} {
		var got longDuration
		if err := got.Set(text); time.Duration(got) != want || (err != nil) != (want == 0) {
			t.Errorf("%q: got %s and %v, want %s", text, &got, err, want)
		}
	}
}
