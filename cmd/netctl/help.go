package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// rootUsage is the help of netctl itself. Docker's template, which all other commands keep, ignores cobra's groups.
const rootUsage = `Usage:  {{.CommandPath}} [OPTIONS] COMMAND

{{.Long}}
{{- range $group := .Groups}}

{{.Title}}:
{{- range $.Commands}}{{if and .IsAvailableCommand (eq .GroupID $group.ID)}}
  {{rpad .Name 11}} {{.Short}}
{{- end}}{{end}}
{{- end}}

Global Options:
{{wrappedFlagUsages . | trimRightSpace}}

Examples:
{{.Example}}

Run '{{.CommandPath}} COMMAND --help' for more information on a command.
`

// dockerLink matches a line of flag help that refers to Docker's website.
var dockerLink = regexp.MustCompile(`\n.*https://docs\.docker\.com/.*`)

// setUpHelp assigns the top-level commands to commandGroups, and adapts Docker's help texts to netctl.
func setUpHelp(root *cobra.Command) {
	root.SetUsageTemplate("{{if .HasParent}}" + root.UsageTemplate() + "{{else}}" + rootUsage + "{{end}}")
	delete(root.Annotations, "additionalHelp") // a link to Docker's guides
	for _, group := range commandGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		if slices.Contains(group.commands, "completion") { // cobra adds this command when it executes
			root.SetCompletionCommandGroupID(group.title)
		}
		for _, cmd := range root.Commands() {
			if slices.Contains(group.commands, cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}
	// Docker's help function for stacks calls a hook of the root command, which only the docker CLI has.
	subcommand(root, "stack").SetHelpFunc(nil)
	subcommand(root, "system").Short = "Show system information and remove unused data"
	subcommand(root, "version").Short = "Show the versions of netctl and shoald"
	removeDockerLinks(root)
}

func removeDockerLinks(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if strings.Contains(f.Usage, "https://") { // every start of netctl visits all flags
			f.Usage = dockerLink.ReplaceAllString(f.Usage, "")
		}
	})
	for _, sub := range cmd.Commands() {
		removeDockerLinks(sub)
	}
}

// subcommand returns a direct subcommand that parent is known to have.
func subcommand(parent *cobra.Command, name string) *cobra.Command {
	all := parent.Commands()
	return all[slices.IndexFunc(all, func(cmd *cobra.Command) bool { return cmd.Name() == name })]
}
