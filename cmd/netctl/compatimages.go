package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/docker/cli/cli/command/formatter"
	"github.com/docker/go-units"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
)

var (
	// imageJSON matches an image's JSON from its ID to its last field.
	imageJSON = regexp.MustCompile(`"ID":"([^"]*)","Repository":[^{}]*"Size":"([^"]*)",[^{}]*"UniqueSize":"[^"]*"`)
	// virtualSizeField matches the field with the expression that yields the image.
	virtualSizeField = regexp.MustCompile(`((?:\$\w*|\((?:[^()]|\([^()]*\))*\))?)\.VirtualSize\b`)
)

// virtualSize restores an image's VirtualSize, which is its Size with one more digit.
func (o releasedOutput) virtualSize(_ *cobra.Command, next runFunc) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		format := cmd.Flag("format").Value.String()
		if format == "" {
			return next(cmd, args)
		}
		sizes := sync.OnceValue(func() map[string]string { return o.virtualSizes(cmd.Context()) })
		// docker/cli accepts no further template functions, so the field becomes a lookup in the template itself.
		if virtualSizeField.MatchString(format) {
			var lookup strings.Builder
			for _, id := range slices.Sorted(maps.Keys(sizes())) {
				fmt.Fprintf(&lookup, "(and (eq ${1}.ID %q) %q) ", id, sizes()[id])
			}
			format = virtualSizeField.ReplaceAllString(format, "(or "+lookup.String()+"${1}.Size)")
		}
		return o.eachLine(cmd, args, next, format, func(out io.Writer, line []byte) error {
			_, err := out.Write(imageJSON.ReplaceAllFunc(line, func(image []byte) []byte {
				m := imageJSON.FindSubmatch(image)
				return fmt.Appendf(nil, `%s,"VirtualSize":%q`, image, cmp.Or(sizes()[string(m[1])], string(m[2])))
			}))
			return err
		})
	}
}

// virtualSizes returns the sizes by full and by short ID. The command itself reports a daemon that fails.
func (o releasedOutput) virtualSizes(ctx context.Context) map[string]string {
	sizes := map[string]string{}
	images, _ := o.docker.Client().ImageList(ctx, client.ImageListOptions{All: true})
	for _, image := range images.Items {
		sizes[image.ID] = units.HumanSize(float64(image.Size))
		sizes[formatter.TruncateID(image.ID)] = sizes[image.ID]
	}
	return sizes
}

// images selects the table with the columns REPOSITORY and TAG, and includes untagged images. --all adds nothing else,
// because shoald lists no intermediate images.
func (o releasedOutput) images(cmd *cobra.Command, next runFunc) runFunc {
	cmd.Flag("all").Usage = "Show all images (always enabled)"
	return func(cmd *cobra.Command, args []string) error {
		err := cmd.Flags().Set("all", "true")
		if templateOf(cmd) == "" && cmd.Flag("tree").Value.String() == "false" &&
			cmd.Flag("quiet").Value.String() == "false" {
			err = errors.Join(err, cmd.Flags().Set("format", cmp.Or(o.docker.ConfigFile().ImagesFormat, "table")))
		}
		if err != nil {
			return err
		}
		return next(cmd, args)
	}
}
