package soak

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestRaftLogIsCheckedAgainstItsLimit(t *testing.T) {
	const size = 64 << 10
	state := t.TempDir()
	dir := filepath.Join(state, "raft", "sealed", "log")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for segments := range 11 {
		got, err := raftLogBytes(state)
		if leaks := errors.As(err, new(Violation)); leaks != (segments == 10) || !leaks && got != segments*size {
			t.Errorf("%d segments: got %d bytes and the error %v", segments, got, err)
		}
		segment := filepath.Join(dir, fmt.Sprintf("%d.wal", segments))
		if err := os.WriteFile(segment, make([]byte, size), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOnlySteadyGrowthIsALeak(t *testing.T) {
	for name, c := range map[string]struct {
		values []int
		leaks  bool
	}{
		"steady growth":  {[]int{50, 55, 60, 65, 70, 75, 80, 85, 90}, true},
		"warming up":     {[]int{20, 40, 60, 70, 71, 70, 72, 71, 72}, false},
		"a peak":         {[]int{70, 70, 70, 70, 70, 70, 70, 70, 200}, false},
		"small numbers":  {[]int{1, 1, 1, 2, 2, 2, 3, 3, 3}, false},
		"too few values": {[]int{10, 20, 40, 80, 160, 320}, false},
	} {
		if err := levelsOff(c.values); (err != nil) != c.leaks {
			t.Errorf("%s: %v", name, err)
		}
	}
}
