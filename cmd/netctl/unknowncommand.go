package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"shoal/internal/input"
)

// unknownCommand returns the error for a word that is not a subcommand of cmd.
func unknownCommand(cmd *cobra.Command, word string) error {
	if scheme, _, isURL := strings.Cut(word, "://"); isURL { // the URL of a notification target is a secret
		word = scheme + "://..."
	}
	var names []string
	for _, sub := range cmd.Commands() {
		if sub.IsAvailableCommand() {
			names = append(append(names, sub.Name()), sub.Aliases...)
		}
	}
	return fmt.Errorf("%s: unknown command %q%s; %[1]s --help lists the commands", cmd.CommandPath(), word,
		input.Suggest(word, names))
}

// rejectUnknownCommands makes each group of commands below parent report an unknown subcommand by name. Without it,
// cobra prints the group's help, and some groups exit with status 0.
func rejectUnknownCommands(parent *cobra.Command) {
	for _, group := range parent.Commands() {
		if !group.HasSubCommands() {
			continue
		}
		rejectUnknownCommands(group)
		if !group.Runnable() {
			group.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
			group.Args = cobra.NoArgs
		}
		check := group.Args
		if check == nil {
			continue
		}
		group.Args = func(cmd *cobra.Command, args []string) error {
			err := check(cmd, args)
			if err != nil && len(args) > 0 {
				return unknownCommand(cmd, args[0])
			}
			return err
		}
	}
}
