// Package need lets a test declare a kernel feature or program that it requires. Tests may be skipped only through this
// package. If SHOAL_OPTIONAL is set, it lists the features that may be missing, and any other missing feature fails the
// test. Every test suite sets it, because many tests detect a feature with the product's own probe.
package need

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
)

// Feature skips the test if missing is not nil, or fails it if the feature is not optional. missing says why the
// feature is unavailable.
func Feature(t testing.TB, name string, missing error) {
	t.Helper()
	if !Has(t, name, missing) {
		t.Skipf("needs %s: %v", name, missing)
	}
}

// Has is like Feature, for a test that checks less without the feature. It returns false instead of skipping the test.
func Has(t testing.TB, name string, missing error) bool {
	t.Helper()
	optional, restricted := os.LookupEnv("SHOAL_OPTIONAL")
	if missing != nil && restricted && !slices.Contains(strings.Split(optional, ","), name) {
		t.Fatalf("the suite requires %s: %v\nIf this machine lacks it, set SHOAL_OPTIONAL=%[1]s.", name, missing)
	}
	return missing == nil
}

// Root is Feature for a test that only root can run, for example because it changes the owner of a file.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Feature(t, "root", errors.New("the user is not root"))
	}
}
