package main

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"syscall"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// permissionError is the exit code of "run" for a user who may not use the daemon's socket.
const permissionError = 126

// keepReleasedRequests makes commands send what they sent with docker/cli 28.
func keepReleasedRequests(docker *command.DockerCli, root *cobra.Command) {
	var ipRanges []string
	wrapCommands(root, func(_ *cobra.Command, next runFunc) runFunc {
		return func(cmd *cobra.Command, args []string) error {
			c := releasedClient{docker.Client(), cmd, ipRanges}
			if err := command.WithAPIClient(c)(docker); err != nil {
				return err
			}
			return next(cmd, args)
		}
	}, "run", "container run", "container create", "pull", "image pull", "image import", "image build",
		"network create")
	wrapCommands(root, parseWith(func(value pflag.Value, text string) error {
		ipRanges = append(ipRanges, strings.Split(text, ",")...)
		return setLate(value, text)
	}, "ip-range"), "network create")
}

// releasedClient is the API client of cmd.
type releasedClient struct {
	client.APIClient
	cmd *cobra.Command
	// ipRanges contains the values of --ip-range as they were typed.
	ipRanges []string
}

// Ping implements client.APIClient. "run" must not fail with an exit code that belongs to the container.
func (c releasedClient) Ping(ctx context.Context, options client.PingOptions) (client.PingResult, error) {
	result, err := c.APIClient.Ping(ctx, options)
	if err == nil || c.cmd.Name() != "run" {
		return result, err
	}
	failure := cli.StatusError{StatusCode: usageError, Status: err.Error(), Cause: err}
	if strings.Contains(err.Error(), syscall.EACCES.Error()) { // Docker's client does not wrap this cause
		failure.StatusCode = permissionError
	}
	return result, failure
}

// ContainerCreate implements client.APIClient. "inspect" shows these lists as they were sent, and scripts iterate over
// them.
func (c releasedClient) ContainerCreate(ctx context.Context, options client.ContainerCreateOptions,
) (client.ContainerCreateResult, error) {
	host := options.HostConfig
	host.DNS = append([]netip.Addr{}, host.DNS...)
	host.Ulimits = append([]*container.Ulimit{}, host.Ulimits...)
	return c.APIClient.ContainerCreate(ctx, options)
}

// NetworkCreate implements client.APIClient. docker/cli would clear the host bits of a range, which "inspect" shows.
func (c releasedClient) NetworkCreate(ctx context.Context, name string, options client.NetworkCreateOptions,
) (client.NetworkCreateResult, error) {
	for i, config := range options.IPAM.Config {
		for _, text := range c.ipRanges {
			if typed, err := netip.ParsePrefix(text); err == nil && typed.Masked() == config.IPRange {
				options.IPAM.Config[i].IPRange = typed
			}
		}
	}
	return c.APIClient.NetworkCreate(ctx, name, options)
}

// ImagePull implements client.APIClient.
func (c releasedClient) ImagePull(ctx context.Context, ref string, options client.ImagePullOptions,
) (client.ImagePullResponse, error) {
	for i := range options.Platforms {
		c.leaveArchitectureOpen(&options.Platforms[i])
	}
	return c.APIClient.ImagePull(ctx, ref, options)
}

// ImageImport implements client.APIClient.
func (c releasedClient) ImageImport(ctx context.Context, source client.ImageImportSource, ref string,
	options client.ImageImportOptions,
) (client.ImageImportResult, error) {
	c.leaveArchitectureOpen(&options.Platform)
	return c.APIClient.ImageImport(ctx, source, ref, options)
}

// ImageBuild implements client.APIClient.
func (c releasedClient) ImageBuild(ctx context.Context, files io.Reader, options client.ImageBuildOptions,
) (client.ImageBuildResult, error) {
	for i := range options.Platforms {
		c.leaveArchitectureOpen(&options.Platforms[i])
	}
	return c.APIClient.ImageBuild(ctx, files, options)
}

// leaveArchitectureOpen lets the daemon choose the architecture for --platform linux. docker/cli would choose the
// architecture of netctl's machine.
func (c releasedClient) leaveArchitectureOpen(platform *ocispec.Platform) {
	if strings.EqualFold(c.cmd.Flag("platform").Value.String(), platform.OS) {
		platform.Architecture, platform.Variant = "", ""
	}
}
