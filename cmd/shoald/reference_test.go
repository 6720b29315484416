package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var update = flag.Bool("update", false, "rewrite "+referencePage)

const referencePage = "../../docs/reference/shoald.md"

const introduction = `# shoald command reference

This page is generated from the help text of ~shoald~. Do not edit it. To regenerate it, run
~go test ./cmd/shoald -run TestReference -update~.
`

// TestReference fails if the manual's page differs from the help text, or a command has no example.
func TestReference(t *testing.T) {
	var page strings.Builder
	page.WriteString(strings.ReplaceAll(introduction, "~", "`"))
	root := rootCommand()
	for _, cmd := range slices.Concat([]*cobra.Command{root}, root.Commands()) {
		if cmd.Hidden {
			continue
		}
		if cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		writeCommand(&page, cmd)
	}
	if *update {
		if err := os.WriteFile(referencePage, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePage)
	if err != nil {
		t.Fatal(err)
	}
	if string(got) != page.String() {
		t.Errorf("%s is out of date: run go test ./cmd/shoald -run TestReference -update", referencePage)
	}
}

func writeCommand(page *strings.Builder, cmd *cobra.Command) {
	description := cmd.Long
	if description == "" {
		description = cmd.Short + "."
	}
	example := strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n")
	fmt.Fprintf(page, "\n## %s\n\n%s\n\n```sh%s\n```\n", cmd.CommandPath(), description, example)
	if !cmd.HasAvailableFlags() {
		return
	}
	page.WriteString("\n| Flag | Default | Description |\n|---|---|---|\n")
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		argument, usage := pflag.UnquoteUsage(f)
		fmt.Fprintf(page, "| `%s` | %s | %s. |\n", strings.TrimSpace("--"+f.Name+" "+argument), defaultOf(f), usage)
	})
}

// defaultOf formats a flag's default. A default that depends on the machine is a description in words.
func defaultOf(f *pflag.Flag) string {
	switch {
	case f.DefValue == "" || f.DefValue == "[]":
		return ""
	case strings.Contains(f.DefValue, " "):
		return f.DefValue
	}
	return "`" + f.DefValue + "`"
}
