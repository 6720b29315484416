// Command cli builds the latest docker CLI for the conformance tests. It wraps docker's own commands in a small main
// function, because the docker/cli module has no go.mod from which the original can be built.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/command/commands"
	"github.com/docker/cli/cli/version"
	"github.com/spf13/cobra"
)

func main() {
	err := run(context.Background())
	if err == nil {
		return
	}
	if err.Error() != "" {
		fmt.Fprintln(os.Stderr, err)
	}
	var status cli.StatusError
	if errors.As(err, &status) && status.StatusCode != 0 {
		os.Exit(status.StatusCode)
	}
	os.Exit(1)
}

func run(ctx context.Context) error {
	docker, err := command.NewDockerCli(command.WithBaseContext(ctx))
	if err != nil {
		return err
	}
	root := &cobra.Command{
		Use: "docker [OPTIONS] COMMAND [ARG...]", Version: version.Version, SilenceUsage: true, SilenceErrors: true,
		TraverseChildren: true, DisableFlagsInUseLine: true,
		PersistentPreRunE: func(*cobra.Command, []string) error { return nil }, // docker stack --help calls it
		RunE: func(_ *cobra.Command, args []string) error {
			return fmt.Errorf("docker: unknown command: docker %v", args)
		},
	}
	options, _ := cli.SetupRootCommand(root)
	root.Flags().BoolP("version", "v", false, "Print version information and quit")
	root.SetOut(docker.Out())
	commands.AddCommands(root, docker)
	if len(os.Args) == 2 && os.Args[1] == treeCommand {
		root.InitDefaultCompletionCmd()
		fmt.Printf("docker\t%s\n", strings.Join(flagsOf(root), " "))
		printTree(os.Stdout, root)
		return nil
	}
	top := cli.NewTopLevelCommand(root, docker, options, root.Flags())
	cmd, args, err := top.HandleGlobalFlags()
	if err != nil {
		return err
	}
	if err := top.Initialize(); err != nil {
		return err
	}
	cmd.SetArgs(args)
	return cmd.ExecuteContext(ctx)
}
