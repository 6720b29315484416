package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/completion"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/control/overview"
	"shoal/internal/input"
	"shoal/internal/wait"
)

const (
	// holderTimeout limits the wait for the holder of a new or moved address.
	holderTimeout = api.AddressMoveTimeout + 2*time.Second
	holderPoll    = 200 * time.Millisecond
	// degradedShown limits the degraded candidates whose reasons are printed. The JSON output contains all.
	degradedShown = 8
)

// addressCommand manages floating addresses.
func addressCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "address COMMAND",
		Short: "Manage floating IP addresses",
		Long: `Manage floating IP addresses.

One node at a time holds a floating address, and serves all published ports and
HTTPS routes there. If that node fails, another node takes the address. The
nodes must be on the same link. Most cloud networks do not support this.`,
		Example: `  netctl address create web 192.168.1.80
  netctl address ls`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(createAddressCommand(docker), listAddressesCommand(docker), moveAddressCommand(docker),
		&cobra.Command{
			Use: "rm NAME [NAME...]", Aliases: []string{"remove"}, Args: cli.RequiresMinArgs(1),
			Short: "Remove one or more floating addresses",
			Long: `Remove one or more floating addresses. An address cannot be removed while a
service uses it. Run this command on a manager.`,
			Example:           "  netctl address rm web",
			ValidArgsFunction: names(docker, addressNames),
			RunE: func(cmd *cobra.Command, names []string) (err error) {
				for _, name := range names {
					removed, failure := client.AddressRemove.Call(cmd.Context(), daemonClient(docker), nil,
						addressName(name))
					if failure == nil {
						fmt.Fprintln(docker.Out(), removed.Spec.Name)
					}
					err = errors.Join(err, failure)
				}
				return err
			},
		})
	return cmd
}

// addressName also accepts the form @web, which the label shoal.publish.addr uses.
func addressName(arg string) string { return strings.TrimPrefix(input.Trim(arg), "@") }

func addressNames(ctx context.Context, docker command.Cli) (out []string, err error) {
	all, err := client.AddressList.Call(ctx, daemonClient(docker), nil)
	for _, a := range all.Addresses {
		out = append(out, a.Name)
	}
	return out, err
}

func createAddressCommand(docker command.Cli) *cobra.Command {
	var constraints []string
	var vrid int
	var detach bool
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] NAME IP [IP]",
		Short: "Create a floating address",
		Long: `Create a floating address, and wait until a node holds it.

Choose an unused address in the subnet of the nodes, outside the range of any
DHCP server. You can specify one IPv4 and one IPv6 address, which move together.

If a node or another machine uses the address, the command removes the floating
address again and exits with code 1. With --detach, the address remains defined,
and a node takes it as soon as it is free. If no node is eligible, the command
exits with code 1, and the address remains defined. Run this command on a
manager.`,
		Example: `  netctl address create web 192.168.1.80

  # Use IPv4 and IPv6, and only nodes with the label edge=1
  netctl address create --constraint node.labels.edge==1 web 192.168.1.80 fd00::80`,
		Args: cli.RequiresMinArgs(2), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("vrid") && (vrid < 1 || vrid > 255) {
				return fmt.Errorf("invalid --vrid %d: use a number from 1 to 255", vrid)
			}
			spec, err := parseAddressArgs(args)
			if err != nil {
				return err
			}
			spec.Constraints, spec.VRID = constraints, uint8(vrid)
			return createAddress(cmd.Context(), docker, spec, detach)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&constraints, "constraint", nil, "Placement constraint that the holder must satisfy (repeatable)")
	f.IntVar(&vrid, "vrid", 0, "VRRP virtual router ID, from 1 to 255 (default: derived from the address)")
	f.BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for a holder")
	return cmd
}

// parseAddressArgs accepts the name before or after the addresses, because a name cannot be an IP address.
func parseAddressArgs(args []string) (spec api.AddressSpec, err error) {
	if last := len(args) - 1; len(parseIPs(args[0])) > 0 {
		if len(parseIPs(args[last])) > 0 {
			return spec, errors.New("the name is missing: use netctl address create NAME IP [IP]")
		}
		args = append([]string{args[last]}, args[:last]...)
	}
	spec.Name = addressName(args[0])
	for _, arg := range args[1:] {
		addrs := parseIPs(arg)
		if len(addrs) == 0 {
			return spec, fmt.Errorf("%q is not a single IP address: use an address such as 192.168.1.80", arg)
		}
		spec.Addrs = append(spec.Addrs, addrs...)
	}
	return spec, nil
}

// parseIPs parses a comma-separated list, and returns nil if an element is invalid. It ignores a prefix length, because
// each node knows its subnets. It rejects the address of a subnet, such as 192.168.1.0/24.
func parseIPs(arg string) (addrs []netip.Addr) {
	for _, text := range strings.FieldsFunc(input.Trim(arg), func(r rune) bool { return r == ',' || r == ' ' }) {
		text = strings.NewReplacer("[", "", "]", "").Replace(text)
		if p, err := netip.ParsePrefix(text); err == nil && (p.IsSingleIP() || p != p.Masked()) {
			text = p.Addr().String()
		}
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil
		}
		addrs = append(addrs, addr)
	}
	return addrs
}

func createAddress(ctx context.Context, docker command.Cli, spec api.AddressSpec, detach bool) error {
	created, err := client.AddressCreate.Send(ctx, daemonClient(docker), nil, spec)
	if err != nil {
		return err
	}
	if detach {
		fmt.Fprintln(docker.Out(), created.Spec.Name)
		return nil
	}
	a, err := awaitAddress(ctx, docker, created.ID, func(a overview.Address) bool { return !a.Undecided() })
	if err != nil {
		return fmt.Errorf("created %s, but its holder is unknown: %w: run netctl address ls", created.Spec.Name, err)
	}
	if a.Conflict = cmp.Or(a.Conflict, a.ForeignHolder()); a.Conflict != "" {
		return rejectAddress(ctx, docker, a)
	}
	if a.Holder == "" || len(a.OtherHolders) > 0 {
		p := a.Failure()
		return fmt.Errorf("%s\n  %s\n  %s\nThe address remains defined, and works when the problem is fixed",
			p.Title, oneLine(p.Reason), oneLine(p.Advice))
	}
	printHolder(docker.Out(), a)
	printAddressDetails(docker.Out(), a)
	return nil
}

// rejectAddress removes a new address that has a conflict. A node would otherwise take the address as soon as the other
// machine reboots.
func rejectAddress(ctx context.Context, docker command.Cli, a overview.Address) error {
	p, result := a.Failure(), "The address was not created"
	if a.HolderID != "" {
		result = "  " + oneLine(a.HolderAdvice()) + "\n" + result
	}
	if _, err := client.AddressRemove.Call(ctx, daemonClient(docker), nil, a.Name); err != nil {
		result = fmt.Sprintf("The address remains defined (%v): run netctl address rm %s", err, a.Name)
	}
	return fmt.Errorf("%s\n  %s\n%s", p.Title, oneLine(p.Reason), result)
}

// awaitAddress polls an address until done accepts it or holderTimeout has passed, and returns its last state.
func awaitAddress(
	ctx context.Context, docker command.Cli, id string, done func(overview.Address) bool,
) (overview.Address, error) {
	for start := time.Now(); ; {
		all, err := client.AddressList.Call(ctx, daemonClient(docker), nil)
		if err != nil {
			return overview.Address{}, err
		}
		late := time.Since(start) > holderTimeout
		at := slices.IndexFunc(all.Addresses, func(a overview.Address) bool { return a.ID == id })
		if at >= 0 && (late || done(all.Addresses[at])) {
			return all.Addresses[at], nil
		}
		if late {
			return overview.Address{}, errors.New("the address was removed")
		}
		if err := wait.Sleep(ctx, holderPoll); err != nil {
			return overview.Address{}, err
		}
	}
}

func moveAddressCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "move NAME NODE",
		Short: "Move a floating address to another node",
		Long: `Move a floating address to another node, and wait until that node holds it.

The move resets open connections to the address. The address stays on the node
until the node fails or is drained. Run this command on a manager.`,
		Example: "  netctl address move web node2",
		Args:    cli.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			byPosition := []cobra.CompletionFunc{
				names(docker, addressNames), names(docker, nodeNames), cobra.NoFileCompletions,
			}
			return byPosition[min(len(args), 2)](cmd, args, typed)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{"node": {args[1]}}
			moved, err := client.AddressMove.Call(cmd.Context(), daemonClient(docker), query, addressName(args[0]))
			if err != nil {
				return err
			}
			arrived := func(a overview.Address) bool { return a.HolderID == moved.Move.NodeID }
			a, err := awaitAddress(cmd.Context(), docker, moved.ID, arrived)
			if err != nil {
				return fmt.Errorf("the result of the move is unknown: %w: run netctl address ls", err)
			}
			if !arrived(a) {
				return fmt.Errorf("%s did not take %s (holder: %s): run netctl address ls to see its state", args[1],
					a.Name, oneLine(cmp.Or(a.Holder, "none")))
			}
			fmt.Fprintf(docker.Out(), "%s is now on %s\n", a.Name, oneLine(a.Holder))
			return nil
		},
	}
}

func listAddressesCommand(docker command.Cli) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use: "ls [OPTIONS] [NAME]", Aliases: []string{"list"},
		Short: "List floating addresses with their holders and candidates",
		Long: `List floating addresses with their holders and candidates.

The lines below the table explain why a node is degraded or not eligible. A
degraded node holds an address only if no healthy candidate exists. The command
queries the nodes directly, so it also works without quorum.`,
		Example: `  netctl address ls

  # Print the holder of one address
  netctl address ls --format json web | jq -r '.Addresses[0].Holder'`,
		Args: cli.RequiresMaxArgs(1), ValidArgsFunction: names(docker, addressNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := client.AddressList.Call(cmd.Context(), daemonClient(docker), nil)
			if err != nil {
				return err
			}
			if len(args) > 0 {
				name := addressName(args[0])
				other := func(a overview.Address) bool { return a.Name != name }
				all.Addresses = slices.DeleteFunc(all.Addresses, other)
				if len(all.Addresses) == 0 {
					return fmt.Errorf("floating address %s not found: list the addresses with netctl address ls", name)
				}
			}
			return write(docker.Out(), format, all, printAddresses)
		},
	}
	cmd.Flags().StringVar(&format, "format", "table", formatHelp)
	_ = cmd.RegisterFlagCompletionFunc("format", completion.FromList("table", "json")) // the flag exists
	return cmd
}

func printAddresses(w io.Writer, all overview.Addresses) {
	row(w, "NAME", "ADDRESS", "VRID", "HOLDER", "CANDIDATES", "SERVICES")
	for _, a := range all.Addresses {
		row(w, a.Name, list(a.Addrs), a.VRID, oneLine(cmp.Or(a.Holder, "none")),
			oneLine(cmp.Or(a.CandidateNames(), "none")), cmp.Or(strings.Join(a.Services, ", "), "-"))
	}
	for _, a := range all.Addresses {
		var details strings.Builder
		printAddressDetails(&details, a)
		if details.Len() > 0 {
			fmt.Fprintf(w, "\n%s:\n%s", a.Name, &details)
		}
	}
	printLines(w, "note: ", all.Notes)
}

func printHolder(w io.Writer, a overview.Address) {
	fmt.Fprintln(w, oneLine(fmt.Sprintf("floating address %s (%s): holder %s, candidates %s", a.Name, list(a.Addrs),
		cmp.Or(a.Holder, "none"), cmp.Or(a.CandidateNames(), "none"))))
}

func printAddressDetails(w io.Writer, a overview.Address) {
	line := func(label, text string) {
		if text != "" {
			fmt.Fprintf(w, "  %s: %s\n", label, oneLine(text))
		}
	}
	line("constraints", strings.Join(a.Constraints, ", "))
	line("moving to", a.MovingTo)
	line("also held by", strings.Join(a.OtherHolders, ", "))
	if !slices.ContainsFunc(a.Ineligible, func(g overview.NodeGroup) bool { return g.Reason == a.Conflict }) {
		line("conflict", a.Conflict)
	}
	healthy := func(c overview.Candidate) bool { return c.Degraded == "" }
	degraded := slices.DeleteFunc(slices.Clone(a.Candidates), healthy)
	for _, c := range degraded[:min(len(degraded), degradedShown)] {
		line(oneLine(c.Node)+" is degraded", c.Degraded)
	}
	for _, g := range a.Ineligible {
		line("not eligible", g.String())
	}
}
