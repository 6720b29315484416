package servers

import (
	"context"
	_ "embed" // for the script
	"fmt"
	"path/filepath"
	"testing"

	"shoal/test/framework/labtest"
)

//go:embed packages.sh
var packagesScript string

// CurrentPackage returns the path of a Debian package of the programs in bin/, with the version of their shoald. It
// cannot build images.
func CurrentPackage(t testing.TB) string {
	t.Helper()
	return testPackage(t, "current", "shoald")
}

// CompletePackage is like CurrentPackage, but it contains the shoal-build of "make builder".
func CompletePackage(t testing.TB) string {
	t.Helper()
	return testPackage(t, "with_builder", "shoal-build")
}

// BrokenPackage is like CurrentPackage, but its version is higher, and "shoald run" exits with an error.
func BrokenPackage(t testing.TB) string {
	t.Helper()
	return testPackage(t, "broken", "shoald")
}

// ReleasedPackage returns the path of a Debian package with the programs, units, maintainer scripts and version of a
// release with protocol version 4 or later. The file is cached, so callers must not change it.
func ReleasedPackage(ctx context.Context, release labtest.Release) (string, error) {
	dir, err := cachePath(release.Commit, packagesScript)
	if err != nil {
		return "", err
	}
	if path, err := findPackage(dir); err == nil {
		return path, nil
	}
	shoald, err := release.Build(ctx, "shoald")
	if err != nil {
		return "", err
	}
	return buildPackage(ctx, "released", dir, release.Commit, filepath.Dir(filepath.Dir(shoald)))
}

// testPackage builds a package in a temporary directory, from the directory that contains a program.
func testPackage(t testing.TB, kind, program string) string {
	t.Helper()
	path, err := buildPackage(t.Context(), kind, t.TempDir(), filepath.Dir(labtest.Program(t, program)))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func buildPackage(ctx context.Context, kind, dir string, args ...string) (string, error) {
	cmd := bash(ctx, packagesScript, append([]string{kind, dir}, args...)...)
	if err := run("build the "+kind+" package", cmd); err != nil {
		return "", err
	}
	return findPackage(dir)
}

// findPackage returns the path of the package in dir.
func findPackage(dir string) (string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "shoal_*.deb"))
	if err != nil {
		return "", err
	}
	if len(paths) == 0 {
		return "", fmt.Errorf("%s contains no package", dir)
	}
	return paths[0], nil
}
