package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/internal/wait"
)

// renewTimeout limits how long `http renew` waits for the result.
const renewTimeout = 2 * time.Minute

func httpCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "http COMMAND",
		Short: "Manage the built-in HTTPS proxy and its certificates",
		Long: `Manage the built-in HTTPS proxy and its certificates. Run these commands on a
manager.

Every node serves a service that has the label shoal.http.host.PORT at the host
names in that label.`,
		Example: `  netctl http setup --email you@example.com --accept-terms
  netctl service create --name shop --label shoal.http.host.80=shop.example.com nginx
  netctl http ls`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(httpSetupCommand(docker), httpListCommand(docker), httpRenewCommand(docker), httpCACommand(docker),
		httpRevokeCommand(docker), httpRotateKeyCommand(docker), httpRotateCACommand(docker))
	return cmd
}

func httpListCommand(docker command.Cli) *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use: "ls [OPTIONS]", Aliases: []string{"list"}, Args: cli.NoArgs,
		Short: "List host names with their services and certificates",
		Long: `List each host name and path with its service, ready tasks and certificate. If a
certificate cannot be obtained or clients may reject it, the reason follows the
table.`,
		Example: "  netctl http ls",
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fetch(cmd, docker, client.HTTPList, nil, o, printHTTPRoutes)
			return err
		},
	}
	cmd.Flags().StringVar(&o.format, "format", "table", formatHelp)
	return cmd
}

func printHTTPRoutes(w io.Writer, routes []api.HTTPRoute) {
	row(w, "HOST", "SERVICE", "TARGET", "READY", "TLS", "CERTIFICATE", "AUTH")
	var problems, warnings []string
	for _, r := range routes {
		target := fmt.Sprintf("port %d", r.Port)
		switch {
		case r.RedirectTo != "":
			target = "redirect to " + r.RedirectTo
		case r.Percent != 100:
			target += fmt.Sprintf(" (%.0f%%)", r.Percent)
		}
		row(w, r.Host+r.Path, r.Service, target, fmt.Sprintf("%d/%d", r.ReadyTasks, r.DesiredTasks), r.TLS,
			certificateState(r), cmp.Or(r.Auth, "none"))
		switch {
		case strings.HasPrefix(r.Error, r.Host+" "):
			problems = append(problems, oneLine(r.Error))
		case r.Error != "":
			problems = append(problems, oneLine(r.Host+": "+r.Error))
		}
		if r.Warning != "" {
			warnings = append(warnings, oneLine(r.Host+": "+r.Warning))
		}
	}
	for _, problem := range slices.Compact(problems) {
		fmt.Fprintln(w, "error:", problem)
	}
	for _, warning := range slices.Compact(warnings) {
		fmt.Fprintln(w, "warning:", warning)
	}
}

func certificateState(r api.HTTPRoute) string {
	switch date := r.NotAfter.UTC().Format(time.DateOnly); {
	case r.TLS == labels.TLSOff:
		return "-"
	case r.NotAfter.IsZero() && r.Error != "":
		return "missing"
	case r.NotAfter.IsZero():
		return "pending"
	case time.Now().After(r.NotAfter):
		return "expired on " + date
	case r.Warning != "":
		return "expires on " + date + " (warning)"
	case r.SharedFrom != "":
		return "valid until " + date + " (" + r.SharedFrom + ")"
	default:
		return "valid until " + date
	}
}

func httpRenewCommand(docker command.Cli) *cobra.Command {
	var detach bool
	cmd := &cobra.Command{
		Use: "renew [OPTIONS] NAME", Args: cli.ExactArgs(1),
		Short: "Order a new certificate for a host name now",
		Long: `Order a new certificate for a host name now, and wait for the result.

Certificates renew automatically. Use this command after fixing the cause of a
failed order. It skips the check that the name points to the cluster, but stays
within the rate limits of the certificate authority.`,
		Example: "  netctl http renew shop.example.com",
		RunE: func(cmd *cobra.Command, args []string) error {
			renewed, err := client.HTTPRenew.Call(cmd.Context(), daemonClient(docker), url.Values{"name": args})
			if err != nil || detach {
				return err
			}
			return awaitRenewal(cmd.Context(), docker, renewed.Host)
		},
	}
	cmd.Flags().BoolVarP(&detach, "detach", "d", false, "Exit without waiting for the result")
	return cmd
}

func awaitRenewal(ctx context.Context, docker command.Cli, host string) error {
	limited, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	for range (wait.Backoff{Min: 100 * time.Millisecond, Max: time.Second}).Attempts(limited) {
		routes, err := client.HTTPList.Call(ctx, daemonClient(docker), nil)
		if err != nil {
			return err
		}
		switch i := slices.IndexFunc(routes, func(r api.HTTPRoute) bool { return r.Host == host }); {
		case i < 0:
			return fmt.Errorf("the host name %s was removed", host)
		case routes[i].Renewing:
		case routes[i].Error != "":
			return errors.New(oneLine(routes[i].Error))
		default:
			_, err := fmt.Fprintf(docker.Out(), "%s: %s\n", host, certificateState(routes[i]))
			return err
		}
	}
	return cmp.Or(ctx.Err(), errors.New("the order is still in progress: check it with `netctl http ls`"))
}

func httpCACommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use: "ca", Args: cli.NoArgs,
		Short: "Print the certificate of the cluster's internal CA",
		Long: `Print the root certificate of the cluster's internal certificate authority (CA) in
PEM format. Clients need it to trust services with shoal.http.tls=internal. During
a rotation, the command prints the current root and then the new root.`,
		Example: `  netctl http ca > ca.pem
  curl --cacert ca.pem https://shop.internal`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			root, err := client.HTTPCA.Call(cmd.Context(), daemonClient(docker), nil)
			if err != nil {
				return err
			}
			_, err = io.WriteString(docker.Out(), root.Certificate)
			return err
		},
	}
}
