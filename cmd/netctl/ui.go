package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/pkg/browser"
	"github.com/sirupsen/logrus"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/ui"
)

// defaultPagePort stays the same between runs, so that ssh -L can name it.
const defaultPagePort = 7462

type pageOptions struct {
	write, noBrowser bool
	port             int
	team             ui.TeamOptions
}

func uiCommand(docker command.Cli) *cobra.Command {
	var o pageOptions
	cmd := &cobra.Command{
		Use:   "ui [OPTIONS]",
		Short: "See the cluster in a browser",
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			logrus.SetFormatter(plainWarnings{})
			transport, portGiven := keptTransport(docker), cmd.Flags().Changed("port")
			defer transport.CloseIdleConnections()
			switch {
			case o.team == ui.TeamOptions{}:
				return o.servePersonal(cmd.Context(), docker, transport, portGiven)
			case portGiven:
				return errors.New("--port is for one person's page: with --listen, write the port there")
			}
			return o.serveTeam(cmd.Context(), docker, transport)
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&o.write, "write", false, "Let the page change services and nodes, deploy stacks and open shells")
	flags.BoolVar(&o.noBrowser, "no-browser", false, "Print the address, and open no browser")
	flags.IntVar(&o.port, "port", defaultPagePort, "Port on loopback; a free one with 0, or if the default is taken")
	flags.StringVar(&o.team.Listen, "listen", "", "Serve a team's proxy at this address, by mutual TLS")
	flags.StringVar(&o.team.Origin, "origin", "", "With --listen: where browsers find the page, as https://HOST")
	flags.StringVar(&o.team.Cert, "tls-cert", "", "With --listen: the page's certificate")
	flags.StringVar(&o.team.Key, "tls-key", "", "With --listen: the page's key")
	flags.StringVar(&o.team.ClientCA, "tls-client-ca", "", "With --listen: the proxy's certificate, or its authority")
	flags.StringVar(&o.team.UserHeader, "user-header", "", "With --listen: the proxy's header with a person's name")
	flags.StringVar(&o.team.Tokens, "tokens", "", "With --listen: the directory with a file NAME.token for each person")
	return cmd
}

func (o pageOptions) serveTeam(ctx context.Context, docker command.Cli, transport daemonTransport) error {
	gate, err := ui.ListenTeam(ctx, o.team, transport)
	if err != nil {
		return err
	}
	fmt.Fprintf(docker.Out(), "Serving %s to the proxy at %s\n", o.team.Origin, gate.Listener.Addr())
	return ui.New(gate, transport, o.write).Serve(ctx, docker.Err(), gate.Listener)
}

func (o pageOptions) servePersonal(ctx context.Context, docker command.Cli, transport daemonTransport,
	portGiven bool) error {
	if _, err := docker.Client().Ping(ctx); err != nil { // the terminal is the place to learn of a wrong host
		return err
	}
	gate, err := ui.ListenPersonal(o.port)
	if err != nil && !portGiven {
		gate, err = ui.ListenPersonal(0)
	}
	if err != nil {
		return fmt.Errorf("%w: choose another --port, or 0 for a free one", err)
	}
	defer gate.Close()
	fmt.Fprintln(docker.Out(), gate.NewAddress())
	fmt.Fprintln(docker.Err(), "The address works once: Enter prints a new one, Ctrl-C ends the page.\n"+
		"If a browser cannot find the host, write 127.0.0.1 in its place.")
	if !o.write {
		fmt.Fprintln(docker.Err(), "The page is read-only: --write allows changes.")
	}
	if !o.noBrowser && hasScreen() {
		go openBrowser(gate, docker.Err())
	}
	readInBackground()
	go func() {
		for lines := bufio.NewScanner(docker.In()); lines.Scan(); {
			fmt.Fprintln(docker.Out(), gate.NewAddress())
		}
	}()
	return ui.New(gate, transport, o.write).Serve(ctx, docker.Err(), gate.Listeners...)
}

// hasScreen is false where xdg-open would start a browser for terminals, which would use the token up.
func hasScreen() bool {
	return runtime.GOOS != "linux" || os.Getenv("DISPLAY")+os.Getenv("WAYLAND_DISPLAY")+os.Getenv("BROWSER") != ""
}

func openBrowser(gate *ui.Personal, problems io.Writer) {
	browser.Stdout, browser.Stderr = nil, nil
	file, err := gate.AddressFile()
	if err == nil {
		err = browser.OpenFile(file)
	}
	if err != nil {
		fmt.Fprintf(problems, "No browser could be started (%v): open the address yourself.\n", err)
	}
}
