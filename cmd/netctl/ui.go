package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"runtime"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/pkg/browser"
	"github.com/spf13/cobra"

	"shoal/cmd/netctl/ui"
)

// defaultPagePort stays the same between runs, so that ssh -L can name it.
const defaultPagePort = 7462

type pageOptions struct {
	write, noBrowser bool
	port             int
}

func uiCommand(docker command.Cli) *cobra.Command {
	var o pageOptions
	cmd := &cobra.Command{
		Use:   "ui [OPTIONS]",
		Short: "See the cluster in a browser",
		Args:  cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return o.servePersonal(cmd.Context(), docker, cmd.Flags().Changed("port"))
		},
	}
	flags := cmd.Flags()
	flags.BoolVar(&o.write, "write", false, "Let the page change services and nodes, deploy stacks and open shells")
	flags.BoolVar(&o.noBrowser, "no-browser", false, "Print the address, and open no browser")
	flags.IntVar(&o.port, "port", defaultPagePort, "Port on loopback; a free one with 0, or if the default is taken")
	return cmd
}

func (o pageOptions) servePersonal(ctx context.Context, docker command.Cli, portGiven bool) error {
	transport := keptTransport(docker)
	defer transport.CloseIdleConnections()
	// The terminal is the place to learn of a wrong host, and for ssh to ask for a password.
	if _, err := docker.Client().Ping(ctx); err != nil {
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
