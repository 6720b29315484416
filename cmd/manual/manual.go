// Package manual provides a hidden command that generates the man pages of a Shoal program, for the Debian package.
package manual

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
)

// Command returns the hidden command "man DIR". It writes a page for each command of the program into DIR, which it
// makes if necessary. section is that of man(1): 1 for a user's command, 8 for a daemon.
func Command(section string) *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write the manual pages into a directory", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return fmt.Errorf("create the directory for the manual pages: %w", err)
			}
			cmd.Root().DisableAutoGenTag = true // the same program gives the same pages
			header := &doc.GenManHeader{Section: section, Source: "Shoal", Manual: "Shoal"}
			if err := doc.GenManTree(cmd.Root(), header, args[0]); err != nil {
				return fmt.Errorf("write the manual pages: %w", err)
			}
			return nil
		},
	}
}
