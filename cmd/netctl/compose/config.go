package compose

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/docker/cli/cli"
	cliversion "github.com/docker/cli/cli/version"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/stackfile"
)

type configOptions struct {
	format, output                                       string
	quiet, services, volumes, networks, profiles, images bool
}

func configCommand(g *group) *cobra.Command {
	var o configOptions
	cmd := &cobra.Command{
		Use:               "config [OPTIONS] [SERVICE...]",
		Short:             "Print the merged Compose files",
		Long:              "Print the merged Compose files, with their variables replaced.",
		Example:           "  netctl compose config --services",
		ValidArgsFunction: g.completeServices,
		RunE:              g.withProject(o.run),
	}
	flags := cmd.Flags()
	flags.StringVar(&o.format, "format", "yaml", "Set the output format: yaml or json")
	flags.StringVarP(&o.output, "output", "o", "", "Write the merged files to this file")
	flags.BoolVarP(&o.quiet, "quiet", "q", false, "Only check that a stack supports the files")
	flags.BoolVar(&o.services, "services", false, "List the services")
	flags.BoolVar(&o.volumes, "volumes", false, "List the volumes")
	flags.BoolVar(&o.networks, "networks", false, "List the networks")
	flags.BoolVar(&o.profiles, "profiles", false, "List the profiles")
	flags.BoolVar(&o.images, "images", false, "List the images")
	cmd.MarkFlagsMutuallyExclusive("output", "quiet", "services", "volumes", "networks", "profiles", "images")
	rejectFlags(cmd, "use netctl stack config --skip-interpolation -c FILE", "no-interpolate")
	rejectFlags(cmd, "use docker compose config", "environment", "hash=", "lock-image-digests", "models", "variables",
		"no-consistency", "no-env-resolution", "no-normalize", "no-path-resolution", "resolve-image-digests")
	return cmd
}

func (o *configOptions) run(ctx context.Context, p *project, services []string) error {
	if err := checkFormat(o.format, "yaml"); err != nil {
		return err
	}
	if o.quiet && len(p.files.Files) > 0 {
		p.files.Services = services
		_, err := stackfile.Load(ctx, p.files)
		return err
	}
	model, err := p.read(ctx, services, false)
	if err != nil {
		return err
	}
	model, out := model.WithoutUnnecessaryResources(), p.Docker.Out()
	switch {
	case o.services:
		return printLines(out, model.ServiceNames())
	case o.volumes:
		return printLines(out, slices.Sorted(maps.Keys(model.Volumes)))
	case o.networks:
		return printLines(out, slices.Sorted(maps.Keys(model.Networks)))
	case o.profiles:
		return printLines(out, slices.Sorted(slices.Values(model.AllServices().GetProfiles())))
	case o.images:
		var images []string
		for _, name := range model.ServiceNames() {
			images = append(images, cmp.Or(model.Services[name].Image, p.name+"-"+name))
		}
		return printLines(out, images)
	}
	var text []byte
	if o.format == "json" {
		text, err = model.MarshalJSON()
	} else {
		text, err = stackfile.EncodeYAML(model)
	}
	if err != nil {
		return err
	}
	// The result is a Compose file, in which a single $ would start a variable.
	text = append(bytes.ReplaceAll(bytes.TrimSuffix(text, []byte("\n")), []byte("$"), []byte("$$")), '\n')
	if o.output != "" {
		return os.WriteFile(o.output, text, 0o600) // variables may contain passwords
	}
	_, err = out.Write(text)
	return err
}

func versionCommand(g *group) *cobra.Command {
	var format string
	var short bool
	cmd := &cobra.Command{
		Use:     "version [OPTIONS]",
		Short:   "Show the version of netctl",
		Long:    "Show the version of netctl. The number is not a version of Docker Compose.",
		Example: "  netctl compose version --short",
		Args:    cli.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch err := cmp.Or(g.checkOptions(cmd), checkFormat(format, "pretty")); {
			case err != nil:
				return err
			case short:
				return printLines(g.Docker.Out(), []string{cliversion.Version})
			case format == "json":
				return json.NewEncoder(g.Docker.Out()).Encode(map[string]string{"version": cliversion.Version})
			}
			return printLines(g.Docker.Out(), []string{"netctl compose version " + cliversion.Version})
		},
	}
	cmd.Flags().StringVarP(&format, "format", "f", "pretty", "Set the output format: pretty or json")
	cmd.Flags().BoolVar(&short, "short", false, "Print only the version number")
	return cmd
}

// checkFormat accepts json and the default format of a command.
func checkFormat(format, usual string) error {
	if format != usual && format != "json" {
		return fmt.Errorf("--format %q is not supported: use %s or json", format, usual)
	}
	return nil
}

func printLines(w io.Writer, lines []string) error {
	for _, line := range lines {
		if _, err := fmt.Fprintln(w, line); err != nil {
			return err
		}
	}
	return nil
}
