package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/docker/api/types/registry"
	"github.com/docker/docker/api/types/swarm"
	"github.com/docker/docker/client"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/migrate"
	"shoal/cmd/netctl/transfer"
	"shoal/internal/input"
)

// migration is what the flags of netctl migrate say.
type migration struct {
	migrate.Choice
	dockerd, nodeDockerd string
	apply, undo, dryRun  bool
	wait                 time.Duration
}

// migrateCommand moves the services of dockerd's swarm to Shoal's on the same machines, and back.
func migrateCommand(docker command.Cli) *cobra.Command {
	var o migration
	cmd := &cobra.Command{
		Use: "migrate [OPTIONS] [SERVICE...]", Short: "Move the services of dockerd's swarm to Shoal, or back",
		Long: "Move services from dockerd's swarm to Shoal's on the same machines, with networks, secrets, configs, " +
			"volumes and images.\nWithout --apply and --undo, say what would move and what would differ, and change " +
			"nothing.",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, names []string) error {
			for _, name := range names {
				o.Names = append(o.Names, input.Trim(name))
			}
			return o.run(cmd.Context(), docker)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&o.apply, "apply", false, "move the named services together, or all that can move")
	f.BoolVar(&o.undo, "undo", false, "move the named services back to dockerd, or all that came from there")
	f.BoolVar(&o.dryRun, "dry-run", false, "say what would move and what would differ, and change nothing")
	f.BoolVar(&o.StopFirst, "stop-first", false, "never run a service in both swarms at once, also one without data")
	f.StringVar(&o.dockerd, "dockerd", "unix:///var/run/docker.sock", "socket of this machine's dockerd")
	f.StringVar(&o.nodeDockerd, "node-dockerd", "", "path of dockerd's socket on the other nodes, if it differs")
	f.DurationVar(&o.wait, "wait", 2*time.Minute, "time for the tasks of a service to run, or to end")
	return cmd
}

func (o *migration) check() error {
	o.nodeDockerd = strings.TrimPrefix(input.Trim(o.nodeDockerd), "unix://")
	switch {
	case o.apply && o.undo:
		return errors.New("--apply moves to Shoal, and --undo back: give one of them")
	case o.wait <= 0:
		return fmt.Errorf("--wait %s leaves tasks no time: give a time such as 2m", o.wait)
	case o.nodeDockerd != "" && !path.IsAbs(o.nodeDockerd):
		return fmt.Errorf("--node-dockerd %s: give a path such as /var/run/docker.sock", o.nodeDockerd)
	}
	return nil
}

func (o *migration) run(ctx context.Context, docker command.Cli) error {
	if err := o.check(); err != nil {
		return err
	}
	// A terminal or a pipe that closes must not end the program while services are stopped.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP, syscall.SIGPIPE)
	defer stop()
	dockerd, err := dockerdAt(o.dockerd)
	if err != nil {
		return err
	}
	defer dockerd.Close()
	plan, err := o.decide(ctx, docker, dockerd)
	if err != nil {
		return err
	}
	if err := plan.Print(docker.Out()); err != nil {
		return err
	}
	staying := strings.Join(plan.Staying(), ", ")
	switch {
	case o.dryRun || !o.apply && !o.undo:
		_, err := fmt.Fprintln(docker.Out(), "nothing was changed: give --apply or --undo, without --dry-run")
		return err
	case staying != "" && len(o.Names) > 0:
		return fmt.Errorf("nothing has moved, because these cannot: %s", staying)
	}
	means := migrate.Means{Dockerd: dockerd, Shoal: docker.Client(), NodeSocket: o.nodeDockerd, Patience: o.wait,
		Login: func(image string) (string, error) { return loginFor(docker, image) }}
	if means.NodeSocket == "" {
		means.NodeSocket = strings.TrimPrefix(dockerd.DaemonHost(), "unix://")
	}
	if means.Program, err = os.ReadFile("/proc/self/exe"); err != nil {
		return fmt.Errorf("read netctl, which runs on the nodes too: %w", err)
	}
	if err := plan.Apply(ctx, means, docker.Out()); err != nil || staying == "" {
		return err
	}
	return fmt.Errorf("these have not moved: %s", staying)
}

func (o *migration) decide(ctx context.Context, docker command.Cli, dockerd client.APIClient) (
	*migrate.Plan, error) {
	theirs, own, err := readBoth(ctx, dockerd, docker.Client())
	if err != nil {
		return nil, err
	}
	from, err := migrate.ReadSwarm(ctx, dockerd, theirs)
	if err != nil {
		return nil, err
	}
	to, err := migrate.ReadSwarm(ctx, docker.Client(), own)
	if err != nil {
		return nil, err
	}
	if o.undo {
		from, to = to, from
	}
	plan, err := migrate.Decide(from, to, o.Choice)
	if err != nil {
		return nil, err
	}
	return plan, plan.Check(func(spec swarm.ServiceSpec) (string, error) { return refusalOf(ctx, docker, spec) })
}

// refusalOf returns why Shoal would not take a service, "" if it would.
func refusalOf(ctx context.Context, docker command.Cli, spec swarm.ServiceSpec) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	body, err := json.Marshal(spec)
	if err != nil {
		return "", err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://shoal/shoal/services/check",
		strings.NewReader(string(body)))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := docker.Client().HTTPClient().Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	err = decode(resp, new(struct{}))
	switch no, is := errors.AsType[refusal](err); {
	case is && no.status == http.StatusNotFound:
		return "", fmt.Errorf("%w: install the version of this netctl on all nodes", err)
	case is && (no.status < http.StatusInternalServerError || no.status == http.StatusNotImplemented):
		return no.Message, nil
	}
	return "", err
}

// loginFor returns what docker login has stored for the registry of an image, "" for nothing.
func loginFor(docker command.Cli, image string) (string, error) {
	if strings.HasPrefix(image, "sha256:") {
		return "", nil
	}
	token, err := command.RetrieveAuthTokenFromImage(docker.ConfigFile(), image)
	if err != nil {
		return "", err
	}
	login, err := registry.DecodeAuthConfig(token)
	if err != nil || login.Username+login.IdentityToken+login.RegistryToken == "" {
		return "", err
	}
	return token, nil
}

// migrateHelperCommand is what the containers of netctl migrate run.
func migrateHelperCommand() *cobra.Command {
	cmd := &cobra.Command{Use: transfer.HelperCommand, Hidden: true}
	cmd.AddCommand(&cobra.Command{
		Use: "wait", Args: cobra.NoArgs, Run: func(cmd *cobra.Command, _ []string) { <-cmd.Context().Done() },
	}, &cobra.Command{
		Use: "send ADDRESS DIGEST", Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return migrate.SendSecrets(cmd.Context(), os.DirFS("/run/secrets"), args[0], args[1])
		},
	})
	return cmd
}
