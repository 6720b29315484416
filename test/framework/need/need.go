// Package need lets a test declare a kernel feature or program that it requires. Tests may be skipped only through this
// package. If a suite lists the feature in SHOAL_REQUIRE, the test fails instead of being skipped.
package need

import (
	"errors"
	"os"
	"strings"
	"testing"
)

// Feature ends the test as skipped when have is not nil, which must say why the
// feature is missing, or as failed when SHOAL_REQUIRE (comma separated) lists it.
func Feature(t testing.TB, name string, have error) {
	t.Helper()
	if have == nil {
		return
	}
	for _, required := range strings.Split(os.Getenv("SHOAL_REQUIRE"), ",") {
		if required == name {
			t.Fatalf("the suite requires %s: %v", name, have)
		}
	}
	t.Skipf("needs %s: %v", name, have)
}

// Root is Feature for a test that only root can run, for example because it changes the owner of a file.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Feature(t, "root", errors.New("the user is not root"))
	}
}
