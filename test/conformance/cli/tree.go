package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// treeCommand prints every command with its flags. It is not one of docker's: the test of docs/reference/docker-commands.md uses it.
const treeCommand = "print-commands"

// printTree writes a line for each command below cmd that docker's help shows to clients of a Linux daemon without
// experimental features: its shortest name, a tab, and its flags.
func printTree(out io.Writer, cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		switch {
		case !sub.IsAvailableCommand() || !offered(sub.Annotations["ostype"], has(sub.Annotations, "experimental")):
		case sub.HasAvailableSubCommands():
			printTree(out, sub)
		default:
			fmt.Fprintf(out, "%s\t%s\n", shortest(sub), strings.Join(flagsOf(sub), " "))
		}
	}
}

// shortest returns the shortest name that a command has, such as ps for docker container ls.
func shortest(cmd *cobra.Command) string {
	names := []string{cmd.CommandPath()}
	for _, name := range strings.Split(cmd.Annotations["aliases"], ", ") {
		if name != "" {
			names = append(names, name)
		}
	}
	name := slices.MinFunc(names, func(x, y string) int { return cmp.Compare(len(x), len(y)) })
	return strings.TrimPrefix(name, "docker ")
}

func flagsOf(cmd *cobra.Command) (names []string) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		ostype, experimental := strings.Join(f.Annotations["ostype"], ""), has(f.Annotations, "experimental")
		if !f.Hidden && f.Deprecated == "" && f.Name != "help" && offered(ostype, experimental) {
			names = append(names, "--"+f.Name)
		}
	})
	return names
}

func offered(ostype string, experimental bool) bool {
	return !experimental && (ostype == "" || ostype == "linux")
}

func has[V any](annotations map[string]V, name string) bool {
	_, found := annotations[name]
	return found
}
