package input

import (
	"strings"
	"testing"
)

func TestClosest(t *testing.T) {
	candidates := []string{"stats", "status", "db", "shoal.scale", "shoal.scale.min"}
	for word, want := range map[string]string{
		"stauts": "status", "STATUS": "status", "stat": "stats", "dbb": "db", "shaol.scael": "shoal.scale",
		"statsu":         "status",
		"shoal.scale.mn": "shoal.scale.min", "web": "", "": "", strings.Repeat("a", 1<<20): "",
	} {
		if got := Closest(word, candidates); got != want {
			t.Errorf("Closest(%.20q) = %q, want %q", word, got, want)
		}
	}
}
