// Command prebuild builds what tests would otherwise build on first use, so that the build does not count against a
// test's timeout. All clones share the results.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"shoal/test/framework/labtest"
	"shoal/test/framework/servers"
)

const usage = `usage: prebuild WHAT

  shoald            the daemons of the releases that tests upgrade from
  netctl            the clients of the releases that tests compare with
  package           the Debian package of the previous protocol version
  bookworm, trixie  the image of the empty servers`

func main() {
	if err := run(context.Background(), strings.Join(os.Args[1:], " ")); err != nil {
		fmt.Fprintln(os.Stderr, "prebuild:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, what string) error {
	switch what {
	case "shoald":
		return build(ctx, what, labtest.LiveReleases())
	case "netctl":
		return build(ctx, what, labtest.Releases[labtest.FirstComparedRelease-1:])
	case "package":
		_, err := servers.ReleasedPackage(ctx, labtest.PreviousProtocol())
		return err
	case "bookworm", "trixie":
		return servers.BuildImage(ctx, servers.Config{Suite: what})
	}
	return errors.New(usage)
}

func build(ctx context.Context, program string, releases []labtest.Release) error {
	for _, release := range releases {
		if _, err := release.Build(ctx, program); err != nil {
			return err
		}
	}
	return nil
}
