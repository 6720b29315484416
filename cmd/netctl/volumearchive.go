package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/control/api"
)

func volumeExportCommand(docker command.Cli) *cobra.Command {
	var from string
	var live bool
	cmd := &cobra.Command{
		Use:   "export [OPTIONS] VOLUME",
		Short: "Write a local volume of any node to standard output as a tar archive",
		Long: `Write a local volume of any node to standard output as a tar archive.

The command fails if a container uses the volume, unless you pass --live. Run
this command on a manager.`,
		Example: `  netctl service scale shop_db=0
  netctl volume export shop_data > shop_data.tar
  netctl service scale shop_db=1`,
		Args: cli.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if docker.Out().IsTerminal() {
				return errors.New("the archive cannot be written to a terminal: redirect the output to a file")
			}
			query := url.Values{"name": {args[0]}, "from": {from}, "live": {strconv.FormatBool(live)}}
			resp, err := ask(cmd.Context(), docker, http.MethodGet, "volumes/export", query, nil)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return decode(resp, nil)
			}
			if _, err = io.Copy(docker.Out(), resp.Body); errors.Is(err, io.ErrUnexpectedEOF) {
				err = errors.New("a task started using the volume, or its node failed: see the shoald log on that node")
			}
			if err != nil {
				return fmt.Errorf("the archive is incomplete and cannot be imported: %w", err)
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&from, "from", "", fromHelp)
	cmd.Flags().BoolVar(&live, "live", false, "Export a volume that is in use, although its files may be inconsistent")
	return cmd
}

func volumeImportCommand(docker command.Cli) *cobra.Command {
	var strip uint16
	cmd := &cobra.Command{
		Use:   "import [OPTIONS] VOLUME NODE",
		Short: "Create a local volume on any node from a tar archive on standard input",
		Long: `Create a local volume on any node from a tar archive on standard input.

The archive may be compressed with gzip, zstd or bzip2. If it has no entry for
its root directory, the root takes the owner of the files in it.

The node must not have a volume of that name. If tasks are waiting for a lost
copy of the volume, they start with the imported copy. Run this command on a
manager.`,
		Example: `  netctl volume import shop_data node2 < shop_data.tar
  tar -C /srv -c shop | netctl volume import --strip-components 1 shop_data node2`,
		Args: cli.ExactArgs(2), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if docker.In().IsTerminal() {
				return errors.New("the archive is read from standard input: redirect it from a file")
			}
			path, query := "volumes/import", url.Values{"name": {args[0]}, "node": {args[1]}}
			if strip > 0 {
				path += "/stripped"
				query.Set("strip-components", strconv.Itoa(int(strip)))
			}
			resp, err := ask(cmd.Context(), docker, http.MethodPost, path, query, io.NopCloser(docker.In()))
			if err != nil {
				return fmt.Errorf("the import was interrupted, and a partial archive creates no volume: %w", err)
			}
			defer resp.Body.Close()
			var result api.VolumeImport
			if err := decode(resp, &result); err != nil && strip > 0 && err.Error() == "page not found" {
				return errors.New("the manager does not support --strip-components: upgrade shoald")
			} else if err != nil {
				return err
			}
			name, out := query.Get("name"), docker.Out()
			fmt.Fprintf(out, "imported %s on %s\n", name, result.Hostname)
			if result.Warning != "" {
				fmt.Fprintln(docker.Err(), "WARNING:", result.Warning)
			}
			if result.Replaced != "" {
				fmt.Fprintf(out, "tasks now use this copy instead of the copy on %s\n", result.Replaced)
			} else if len(result.BoundTo) > 0 {
				fmt.Fprintf(out,
					"tasks still use the copy on %s: to switch, run `netctl volume move --no-copy %s %s`\n",
					strings.Join(result.BoundTo, ", "), name, result.Hostname)
			}
			return nil
		},
	}
	cmd.Flags().Uint16Var(&strip, "strip-components", 0, "Remove this number of leading directories from each path")
	return cmd
}
