package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strconv"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/streams"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/trust"
)

// addContentTrust makes the commands verify and sign images as they did with docker/cli 28.
func addContentTrust(docker *command.DockerCli, root *cobra.Command) {
	withTrust := func(run func(*cobra.Command, []string, runFunc) error, paths ...string) {
		wrapCommands(root, func(_ *cobra.Command, next runFunc) runFunc {
			return func(cmd *cobra.Command, args []string) error {
				if !contentTrustEnabled(cmd) {
					return next(cmd, args)
				}
				return run(cmd, args, next)
			}
		}, paths...)
	}
	withTrust(func(cmd *cobra.Command, args []string, next runFunc) error {
		if cmd.Name() == "pull" && trust.HasDigest(args[0]) {
			return next(cmd, args)
		}
		client := trust.NewClient(docker, progressStream(docker, cmd))
		client.Compress = cmd.Name() == "build" && cmd.Flag("compress").Value.String() == "true"
		if err := command.WithAPIClient(client)(docker); err != nil {
			return err
		}
		if err := next(cmd, args); err != nil {
			return err
		}
		return client.TagBaseImages(cmd.Context())
	}, "run", "container run", "container create", "pull", "image pull", "image push", "image build")

	withTrust(func(cmd *cobra.Command, args []string, next runFunc) (err error) {
		if args[0], err = signedServiceImage(docker, cmd, args[0]); err != nil {
			return err
		}
		return next(cmd, args)
	}, "service create")
	withTrust(func(cmd *cobra.Command, args []string, next runFunc) error {
		if flag := cmd.Flag("image"); flag.Changed {
			image, err := signedServiceImage(docker, cmd, flag.Value.String())
			if err != nil {
				return err
			}
			if err := flag.Value.Set(image); err != nil {
				return err
			}
		}
		return next(cmd, args)
	}, "service update")

	// No release verified stacks, so an error would break scripts that set the variable for other commands.
	subcommand(subcommand(root, "stack"), "deploy").PreRun = func(cmd *cobra.Command, _ []string) {
		if contentTrustEnabled(cmd) {
			fmt.Fprintln(docker.Err(), "WARNING: stack deploy does not verify signatures. Specify images by digest.")
		}
	}
}

func contentTrustEnabled(cmd *cobra.Command) bool {
	if cmd.Flags().Changed(trustFlag) {
		return cmd.Flag(trustFlag).Value.String() == "false"
	}
	enabled, err := strconv.ParseBool(cmp.Or(os.Getenv("DOCKER_CONTENT_TRUST"), "0"))
	return enabled || err != nil // Docker treats any other value as true
}

// progressStream returns the stream to which docker/cli prints the progress of the command's pull or push.
func progressStream(docker command.Cli, cmd *cobra.Command) *streams.Out {
	switch {
	case cmd.Flag("quiet").Value.String() == "true":
		return streams.NewOut(io.Discard)
	case cmd.Parent().Name() == "container" || cmd.Name() == "run":
		return docker.Err()
	}
	return docker.Out()
}

// signedServiceImage appends the signed digest to an image that has no digest.
func signedServiceImage(docker command.Cli, cmd *cobra.Command, image string) (string, error) {
	if trust.HasDigest(image) {
		return image, nil
	}
	signed, err := trust.NewClient(docker, docker.Err()).Verify(cmd.Context(), image)
	return signed.String(), err
}
