package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/internal/wait"
)

func httpRotateKeyCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "rotate-key", Args: cli.NoArgs,
		Short: "Replace the key of the ACME account",
		Long: `Replace the key of the cluster's ACME account. The previous key can no longer
pass challenges for the cluster's host names. Certificates stay valid.

If the CA cannot change the key, or no longer accepts the current key, the
command creates a new account and deactivates the previous account.`,
		Example: "  netctl http rotate-key",
		RunE: func(cmd *cobra.Command, _ []string) error {
			account, err := client.HTTPRotateKey.Call(cmd.Context(), daemonClient(docker), nil)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintln(docker.Out(), oneLine(account.KeyChange))
			return err
		},
	}
}

func httpRotateCACommand(docker command.Cli) *cobra.Command {
	var finish bool
	cmd := &cobra.Command{
		Use: "rotate-ca [OPTIONS]", Args: cli.NoArgs,
		Short: "Replace the cluster's internal CA",
		Long: `Replace the internal certificate authority (CA) in two steps.

The first step creates a new root and changes no certificate. Install the output
of "netctl http ca" on all clients. The second step, --finish, replaces all
certificates from the internal CA. Clients without the new root then reject them.`,
		Example: `  netctl http rotate-ca
  netctl http ca > ca.pem
  netctl http rotate-ca --finish`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			query := url.Values{"finish": {strconv.FormatBool(finish)}}
			root, err := client.HTTPRotateCA.Call(cmd.Context(), daemonClient(docker), query)
			if err != nil {
				return err
			}
			const next = "Install the roots from `netctl http ca` on all clients, and then run `netctl http " +
				"rotate-ca --finish`."
			text := "Created a new root. The current root still signs all certificates.\n" + next
			if finish {
				text = "The new root now signs all certificates.\nRemove the previous root from all clients: its key " +
					"can impersonate any site to a client that trusts it."
			} else if root.Existing {
				text = "A rotation is already in progress. If its key may be stolen too, finish it and rotate " +
					"again.\n" + next
			}
			_, err = fmt.Fprintln(docker.Out(), text)
			return err
		},
	}
	cmd.Flags().BoolVar(&finish, "finish", false,
		"Sign all certificates with the new root, and discard the previous root")
	return cmd
}

func httpRevokeCommand(docker command.Cli) *cobra.Command {
	var all, immediately, detach bool
	cmd := &cobra.Command{
		Use:   "revoke [OPTIONS] [NAME...]",
		Short: "Replace ACME certificates and revoke them",
		Long: `Replace the ACME certificates of host names, and revoke them at the CA as
compromised.

Each name first receives a certificate with a new key, so clients see no error.
The leader completes the revocation even if this command is interrupted.`,
		Example: `  netctl http revoke shop.example.com
  netctl http revoke --all`,
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{
				"name": args, "all": {strconv.FormatBool(all)}, "immediately": {strconv.FormatBool(immediately)},
			}
			accepted, err := client.HTTPRevoke.Call(cmd.Context(), daemonClient(docker), query)
			if err == nil && len(accepted.Hosts) == 0 {
				_, err = fmt.Fprintln(docker.Out(), "The cluster has no valid ACME certificates.")
				return err
			}
			if err != nil || detach {
				return err
			}
			return awaitRevocations(cmd.Context(), docker, accepted.Hosts)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&all, "all", false, "Revoke all ACME certificates, including those of removed host names")
	f.BoolVar(&immediately, "immediately", false, "Revoke without waiting for the new certificates")
	f.BoolVarP(&detach, "detach", "d", false, "Exit without waiting for the result")
	return cmd
}

// awaitRevocations prints each host name whose revocation is complete. It returns when all others have failed.
func awaitRevocations(ctx context.Context, docker command.Cli, hosts []string) error {
	limited, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	for range (wait.Backoff{Min: 100 * time.Millisecond, Max: time.Second}).Attempts(limited) {
		pending, err := client.HTTPRevocations.Call(ctx, daemonClient(docker), nil)
		if err != nil {
			return err
		}
		var waiting, failures []string
		for _, host := range hosts {
			i := slices.IndexFunc(pending, func(r api.HTTPRevocation) bool { return r.Host == host })
			if i < 0 {
				fmt.Fprintf(docker.Out(), "%s: revoked\n", host)
				continue
			}
			waiting = append(waiting, host)
			if pending[i].Error != "" {
				failures = append(failures, oneLine(host+": "+pending[i].Error))
			}
		}
		hosts = waiting
		if len(hosts) == 0 {
			return nil
		}
		if len(failures) == len(hosts) {
			return errors.New(strings.Join(failures, "\n") + "\nThe leader keeps trying.")
		}
	}
	return cmp.Or(ctx.Err(), fmt.Errorf("the leader is still working on %s and reports failures in `netctl http ls`",
		list(hosts)))
}
