// Command netctl is Shoal's operator tool. Its cluster commands come from docker/cli, with the same flags and
// progress bars. Its own commands show the state of the network.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/config"
	"github.com/docker/cli/cli/command/container"
	"github.com/docker/cli/cli/command/image"
	"github.com/docker/cli/cli/command/network"
	"github.com/docker/cli/cli/command/node"
	"github.com/docker/cli/cli/command/secret"
	"github.com/docker/cli/cli/command/service"
	"github.com/docker/cli/cli/command/stack"
	"github.com/docker/cli/cli/command/swarm"
	"github.com/docker/cli/cli/command/system"
	"github.com/docker/cli/cli/command/volume"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/spf13/cobra"

	"shoal/cmd/manual"
	"shoal/internal/input"
)

// defaultHost is the daemon's socket, unless DOCKER_HOST or a flag selects another one.
const defaultHost = "unix:///run/shoal/shoal.sock"

// version is set by the build.
var version = "dev"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, os.Args[1:])
	if err == nil {
		return
	}
	if err.Error() != "" {
		fmt.Fprintln(os.Stderr, err)
	}
	stop()
	os.Exit(exitCode(err))
}

func exitCode(err error) int {
	var status cli.StatusError
	if errors.As(err, &status) && status.StatusCode != 0 {
		return status.StatusCode
	}
	return 1
}

// run reads the global flags, connects, and runs the command.
func run(ctx context.Context, args []string, opts ...command.CLIOption) error {
	if err := os.Setenv("DOCKER_HOST", cmp.Or(input.Trim(os.Getenv("DOCKER_HOST")), defaultHost)); err != nil {
		return err
	}
	docker, err := command.NewDockerCli(append(opts, command.WithBaseContext(ctx))...)
	if err != nil {
		return err
	}
	cliversion.Version = version // what netctl version shows of the client
	root := newRoot()
	root.SetOut(docker.Out())
	global, _ := cli.SetupRootCommand(root)
	root.Flags().BoolP("version", "v", false, "Print netctl's version and quit")
	root.SetVersionTemplate("netctl version {{.Version}}\n") // SetupRootCommand has set docker's
	if f := root.Flags().Lookup("config"); f != nil {
		f.DefValue = "~/.docker" // the manual page is for all users
	}
	root.SetFlagErrorFunc(explainMisplacedFlag)
	new(options).addTo(root.Flags())
	top := cli.NewTopLevelCommand(root, docker, global, root.Flags())
	root.AddCommand(clusterCommands(docker)...)
	root.AddCommand(completeViews(docker, networkCommands(docker))...)
	root.AddCommand(statusCommand(docker), snapshotCommand(docker), userCommand(docker), uiCommand(docker))
	root.AddCommand(moveCommands(docker)...)
	rejectUnknownCommands(root)
	cli.DisableFlagsInUseLine(root) // the usage lines already contain [OPTIONS]
	top.SetArgs(withoutLineEnd(root, args))
	cmd, args, err := top.HandleGlobalFlags()
	if err != nil {
		return err
	}
	if err := passViewFlags(root, args); err != nil {
		return err
	}
	if err := top.Initialize(); err != nil {
		return err
	}
	cmd.SetArgs(args) // without the global flags, which are already parsed
	return cmd.ExecuteContext(ctx)
}

// withoutLineEnd removes the line end of a script that was saved on Windows. What a command runs in a container stays
// as it was typed: the usage line of such a command ends in [ARG...].
func withoutLineEnd(root *cobra.Command, args []string) []string {
	if target, _, err := root.Find(args); err == nil && target != root && strings.Contains(target.Use, "[ARG...]") {
		return args
	}
	return input.LineEnd(args)
}

// newRoot returns netctl without its commands.
func newRoot() *cobra.Command {
	return &cobra.Command{
		Use:              "netctl [OPTIONS] COMMAND [ARG...]",
		Short:            "Shoal's operator tool: the cluster, and its network as it is",
		Version:          version,
		SilenceUsage:     true,
		SilenceErrors:    true,
		TraverseChildren: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			for _, group := range []string{"container", "image"} { // docker has short forms of some of these
				if found, rest, err := cmd.Find([]string{group, args[0]}); err == nil && len(rest) == 0 {
					return fmt.Errorf("netctl: unknown command %q; there is %s", args[0], found.CommandPath())
				}
			}
			return unknownCommand(cmd, args[0])
		},
	}
}

// clusterCommands returns the commands of docker/cli.
func clusterCommands(docker command.Cli) []*cobra.Command {
	return []*cobra.Command{
		swarm.NewSwarmCommand(docker), withMessages(docker, node.NewNodeCommand(docker)),
		service.NewServiceCommand(docker),
		withComposeFiles(docker, stack.NewStackCommand(docker)),
		withDefaultDriver(docker, network.NewNetworkCommand(docker)), volume.NewVolumeCommand(docker),
		secret.NewSecretCommand(docker), config.NewConfigCommand(docker),
		container.NewContainerCommand(docker), container.NewPsCommand(docker), container.NewRunCommand(docker),
		container.NewExecCommand(docker), container.NewLogsCommand(docker), container.NewCopyCommand(docker),
		container.NewStatsCommand(docker), container.NewKillCommand(docker), container.NewStopCommand(docker),
		container.NewRmCommand(docker), system.NewInspectCommand(docker), system.NewSystemCommand(docker),
		image.NewImagesCommand(docker), image.NewImageCommand(docker),
		image.NewPullCommand(docker), image.NewLoadCommand(docker),
		system.NewInfoCommand(docker), system.NewVersionCommand(docker), system.NewEventsCommand(docker),
		manual.Command("1"),
	}
}
