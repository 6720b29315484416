package main

//lint:file-ignore SA1019 docker/cli deploys stacks for other programs in no other way.

import (
	"errors"
	"fmt"
	"strings"

	"github.com/docker/cli/cli/command"
	stackoptions "github.com/docker/cli/cli/command/stack/options"
	stackswarm "github.com/docker/cli/cli/command/stack/swarm"
	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/stackfile"
)

// withComposeFiles makes deploy of the command stack read the Compose specification.
func withComposeFiles(docker command.Cli, stack *cobra.Command) *cobra.Command {
	deploy, _, _ := stack.Find([]string{"deploy"}) // docker/cli has it
	from, flags := stackfile.Source{}, deploy.Flags()
	flags.StringSliceVar(&from.Profiles, "profile", nil, "Deploy the services of this profile too")
	flags.StringArrayVar(&from.EnvFiles, "env-file", nil, "Read variables from this file in place of .env")
	usual := deploy.RunE
	deploy.RunE = func(cmd *cobra.Command, args []string) error {
		o := stackoptions.Deploy{Namespace: args[0]}
		var errs [6]error
		o.Composefiles, errs[0] = flags.GetStringSlice("compose-file")
		o.ResolveImage, errs[1] = flags.GetString("resolve-image")
		o.SendRegistryAuth, errs[2] = flags.GetBool("with-registry-auth")
		o.Prune, errs[3] = flags.GetBool("prune")
		o.Detach, errs[4] = flags.GetBool("detach")
		o.Quiet, errs[5] = flags.GetBool("quiet")
		if err := errors.Join(errs[:]...); err != nil {
			return err
		}
		if len(o.Composefiles) == 0 || strings.Trim(o.Namespace, " \t\r\n\"'") == "" {
			return usual(cmd, args) // it says what is missing
		}
		logrus.SetFormatter(plainWarnings{})
		from.Name, from.Files, from.Stdin = o.Namespace, o.Composefiles, docker.In()
		s, err := stackfile.Load(cmd.Context(), from)
		if err != nil {
			return err
		}
		for _, note := range s.Notes {
			fmt.Fprintln(docker.Err(), note)
		}
		return stackswarm.RunDeploy(cmd.Context(), s.CLI(docker, o.Namespace), flags, &o, s.Config)
	}
	return stack
}

// plainWarnings prints what compose-go warns of, such as a variable that is not set, as a line for people. Stack files
// need not lose the key version, which older clients want.
type plainWarnings struct{}

// Format implements logrus.Formatter.
func (plainWarnings) Format(e *logrus.Entry) ([]byte, error) {
	if strings.Contains(e.Message, "`version` is obsolete") {
		return nil, nil
	}
	return []byte(e.Message + "\n"), nil
}
