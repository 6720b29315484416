package main

import (
	"cmp"
	"fmt"
	"io"
	"net/url"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/node/diag"
)

// drift shows the present differences, or those that the node corrected lately.
func drift(docker command.Cli) *cobra.Command {
	var o options
	var healed bool
	cmd := &cobra.Command{
		Use:   "drift [OPTIONS]",
		Short: "Compare the kernel's network state with the desired state",
		Long: `Compare the kernel's network state on a node with the desired state.

For each difference, the command prints the change that would repair it. The
node makes these repairs automatically within 2 seconds, or within 30 seconds if
it tracks thousands of endpoints (task addresses). Most sysctls also take up to
30 seconds, and manual edits of eBPF maps can take minutes. Investigate any
other difference that lasts longer.

The output also lists host firewall rules that block Shoal's traffic.`,
		Example: `  # Check this node
  netctl drift

  # List recent repairs on another node
  netctl drift --healed --node node2`,
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if healed {
				_, err := fetch(cmd, docker, client.Healed, url.Values{}, o, printHealed)
				return err
			}
			_, err := fetch(cmd, docker, client.Drift, url.Values{}, o, printDrift)
			return err
		},
	}
	o.flags(cmd)
	cmd.Flags().BoolVar(&healed, "healed", false, "List recent repairs instead of current differences")
	return cmd
}

func printDrift(w io.Writer, d diag.Drift) {
	fmt.Fprintf(w, "reconciliations: %d, failed: %d, last duration: %s\n", d.Loop.Steps, d.Loop.Failures, d.Loop.Took)
	if d.Loop.Err != "" {
		fmt.Fprintln(w, "last error:", d.Loop.Err)
	}
	if len(d.Differences) == 0 {
		fmt.Fprintln(w, "no drift: the kernel matches the desired state")
	}
	for _, line := range d.Differences {
		fmt.Fprintln(w, line)
	}
	if len(d.Denied) > 0 {
		fmt.Fprintln(w, "blocked by the host firewall:")
	}
	for _, line := range d.Denied {
		fmt.Fprintln(w, " ", line)
	}
}

// componentNames maps the values of diag.Repair.Part to the names that the table shows.
var componentNames = map[string]string{"vault": "WireGuard", "translation": "firewall", "balancer": "load balancer"}

func printHealed(w io.Writer, h diag.RepairLog) {
	fmt.Fprintf(w, "repairs since shoald started: overlay %d, WireGuard %d, firewall %d, load balancer %d\n",
		h.Total["overlay"], h.Total["vault"], h.Total["translation"], h.Total["balancer"])
	if len(h.Last) == 0 {
		return
	}
	row(w, "TIME", "COMPONENT", "NAMESPACE", "REPAIR")
	for _, r := range h.Last {
		row(w, r.At.Format("2006-01-02 15:04:05.000"), cmp.Or(componentNames[r.Part], r.Part), r.Owner, r.Change)
	}
}
