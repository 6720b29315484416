package freezer

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"shoal/internal/durable"
)

func TestFailedThawIsReportedUntilTheContainerRuns(t *testing.T) {
	for name, resume := range map[string]func(control string) error{
		"removed": func(string) error { return nil },
		"thawed":  func(control string) error { return os.WriteFile(control, []byte("0\n"), 0o600) },
	} {
		t.Run(name, func(t *testing.T) {
			f, control := New(t.TempDir(), nil), filepath.Join(t.TempDir(), "db", controlV2)
			expect := func(want ...string) {
				t.Helper()
				if got, err := f.Stuck(); err != nil || !slices.Equal(got, want) {
					t.Fatalf("got %v and %v, want %v", got, err, want)
				}
			}
			// A directory in place of the control file rejects every write.
			if err := errors.Join(os.MkdirAll(control, 0o700),
				durable.WriteJSON(filepath.Join(f.dir, "pause"+recordSuffix), []string{control})); err != nil {
				t.Fatal(err)
			}
			expect() // the pause is still in progress
			for range 2 {
				if Recover(f.dir) == nil {
					t.Fatal("the thaw has succeeded")
				}
				expect("db")
			}
			if err := errors.Join(os.Remove(control), resume(control)); err != nil {
				t.Fatal(err)
			}
			expect()
			if left, err := os.ReadDir(f.dir); err != nil || len(left) > 0 {
				t.Errorf("the records are %v: %v", left, err)
			}
		})
	}
}
