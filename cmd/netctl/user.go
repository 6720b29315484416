package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/client"
	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/ca"
	"shoal/internal/durable"
	"shoal/internal/input"
)

// userCommand manages who may use the swarm from other machines.
func userCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "user COMMAND",
		Short: "Manage users and their roles",
		Long: `Manage the users who can access the cluster from other machines.

Each user has one role. A reader can view the whole cluster. A deployer can view
and change only their own stacks. An admin has full access. The proxy role is
for an application that acts on behalf of other users: it can only send requests
that carry another user's token.`,
		Example: `  netctl user create --role deployer --stack shop anna
  netctl user ls`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(createUserCommand(docker),
		showList(docker, client.UserList, printUsers, &cobra.Command{
			Use:     "ls [OPTIONS]",
			Short:   "List users",
			Long:    "List users with their roles, stacks, authentication methods and expiry dates.",
			Example: "  netctl user ls",
		}),
		showList(docker, client.WhoAmI, func(w io.Writer, u api.UserSpec) {
			printUserHeader(w)
			printUser(w, u)
		}, &cobra.Command{
			Use:     "whoami [OPTIONS]",
			Short:   "Show the current user",
			Long:    "Show the user and role that the cluster associates with your credentials.",
			Example: "  netctl user whoami",
		}),
		&cobra.Command{
			Use: "rm NAME [NAME...]", Aliases: []string{"remove"}, Args: cobra.MinimumNArgs(1),
			Short:   "Remove one or more users",
			Long:    "Remove one or more users and close their connections. Their stacks keep running.",
			Example: "  netctl user rm anna bob",
			RunE: func(cmd *cobra.Command, names []string) (err error) {
				for _, name := range names {
					err = errors.Join(err, removeUser(cmd.Context(), docker, name))
				}
				return err
			},
		})
	return cmd
}

func removeUser(ctx context.Context, docker command.Cli, name string) error {
	removed, err := client.UserRemove.Call(ctx, daemonClient(docker), nil, name)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(docker.Out(), removed.Spec.Name)
	return err
}

// showList makes cmd fetch a view, and print it as a table or as JSON.
func showList[T any](
	docker command.Cli, view client.Typed[T], table func(io.Writer, T), cmd *cobra.Command,
) *cobra.Command {
	var o options
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		_, err := fetch(cmd, docker, view, nil, o, table)
		return err
	}
	cmd.Flags().StringVar(&o.format, "format", "table", formatHelp)
	return cmd
}

func printUsers(w io.Writer, users []api.User) {
	printUserHeader(w)
	for _, u := range users {
		printUser(w, u.Spec)
	}
}

func printUserHeader(w io.Writer) {
	row(w, "NAME", "ROLE", "STACKS", "NETWORKS", "AUTH", "EXPIRES", "HOSTS")
}

func printUser(w io.Writer, u api.UserSpec) {
	proof, expires := "certificate", u.Expires.UTC().Format(time.RFC3339)
	switch {
	case u.Expires.IsZero(): // root, or a client of the node's own authority
		proof, expires = "-", "-"
	case u.TokenDigest != "":
		proof = "token"
	}
	row(w, u.Name, u.Role, list(u.Stacks), list(u.Networks), proof, expires, list(u.Hosts))
}

// newUser is what the flags of user create say.
type newUser struct {
	spec   api.UserSpec
	expiry longDuration
	token  bool
	dir    string
}

func createUserCommand(docker command.Cli) *cobra.Command {
	u := newUser{expiry: longDuration(365 * day)}
	cmd := &cobra.Command{
		Use:   "create [OPTIONS] NAME",
		Short: "Create a user with a client certificate or a token",
		Long: `Create a user with a client certificate or a token.

By default, the command writes ca.pem, cert.pem and key.pem to a new directory.
To connect with netctl or the docker CLI, the new user sets DOCKER_CERT_PATH to
this directory.

The private key or token is generated locally. The cluster does not store it,
and cannot show it again.`,
		Example: `  # Create a read-only user, with the certificate in the directory bob
  netctl user create bob

  # Allow a user to deploy the stack shop for 30 days
  netctl user create --role deployer --stack shop --expiry 30d anna

  # Create a token for a shared web UI
  netctl user create --token --role admin carol > carol.token`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			u.spec.Name, u.spec.Expires = args[0], time.Now().Add(time.Duration(u.expiry)).Truncate(time.Second)
			input.Fields(&u.spec)
			if u.token {
				return u.createWithToken(cmd.Context(), docker)
			}
			return u.createWithCertificate(cmd.Context(), docker)
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&u.spec.Role), "role", string(api.RoleReader), "Role: reader, deployer, admin or proxy")
	f.StringSliceVar(&u.spec.Stacks, "stack", nil, "Stack that the deployer owns (repeatable)")
	f.StringSliceVar(&u.spec.Networks, "network", nil, "External network that the deployer can use (repeatable)")
	f.StringSliceVar(&u.spec.Hosts, "host", nil,
		"Host name, or pattern such as *.example.com, that the deployer can use (repeatable)")
	f.Var(&u.expiry, "expiry", "Time until access expires, such as 30d or 12h")
	f.StringVarP(&u.dir, "output", "o", "", "Directory to create for the certificate files (default: NAME)")
	f.BoolVar(&u.token, "token", false, "Print a token for use through a proxy instead of creating a certificate")
	cmd.MarkFlagsMutuallyExclusive("token", "output")
	return cmd
}

// tokenPrefix lets people, and programs that look for leaked secrets, recognize a token.
const tokenPrefix = "SHOALUSR-"

func (u *newUser) createWithToken(ctx context.Context, docker command.Cli) error {
	token := tokenPrefix + rand.Text()
	u.spec.TokenDigest = api.TokenDigest(token)
	if _, err := client.UserCreate.Send(ctx, daemonClient(docker), nil, u.spec); err != nil {
		return err
	}
	_, err := fmt.Fprintln(docker.Out(), token)
	return err
}

// createWithCertificate writes the key before it creates the user, so that there is no user whose key is lost.
func (u *newUser) createWithCertificate(ctx context.Context, docker command.Cli) error {
	der, cert, key, err := ca.NewUserCertificate(u.spec.Name, time.Now(), u.spec.Expires)
	if err != nil {
		return err
	}
	u.spec.Certificate = der
	if err := access.CheckUser(&u.spec, time.Now()); err != nil { // the name is about to be a directory's
		return err
	}
	dir := cmp.Or(input.Trim(u.dir), u.spec.Name)
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists: use --output to choose a new directory for the certificate", dir)
	} else if err != nil {
		return fmt.Errorf("create the certificate directory: %w", err)
	}
	save := func(name string, content []byte) error {
		return durable.WritePlain(filepath.Join(dir, name), content, 0o600)
	}
	var created api.CreatedUser
	if err = errors.Join(save("cert.pem", cert), save("key.pem", key)); err == nil {
		created, err = client.UserCreate.Send(ctx, daemonClient(docker), nil, u.spec)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	if err := save("ca.pem", []byte(created.Authority)); err != nil {
		return fmt.Errorf("failed to save ca.pem; remove the user %s and create it again: %w", u.spec.Name, err)
	}
	_, err = fmt.Fprintf(docker.Out(), "Give the directory %s to %s, and delete your copy of key.pem.\n"+
		"To connect, run this command in that directory:\n\n"+
		"    export DOCKER_HOST=tcp://%s DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=\"$PWD\"\n",
		dir, u.spec.Name, reachedAt(created.Addrs))
	return err
}

// reachedAt returns the first address of a manager, with MANAGER for a host that stands for all its addresses.
func reachedAt(addrs []string) string {
	host, port, _ := net.SplitHostPort(cmp.Or(addrs...)) // the manager listens there
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "MANAGER"
	}
	return net.JoinHostPort(host, port)
}
