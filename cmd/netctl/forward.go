package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/spf13/cobra"

	"shoal/internal/input"
	"shoal/internal/wait"
	"shoal/node/portforward"
)

func forwardCommand(docker command.Cli) *cobra.Command {
	return &cobra.Command{
		Use:   "forward SERVICE [LOCAL:]PORT...",
		Short: "Forward local TCP ports to a service",
		Long: `Forward TCP ports on localhost to a running task of a service, through the API.
The service does not have to publish the ports. The command requires the same
permissions as docker exec, and runs until you press Ctrl-C.

The local port is PORT, or a free port if PORT is not available. Set LOCAL to
require a specific local port, or to 0 for any free port.`,
		Example: `  # Reach a database at localhost:5432
  netctl forward shop_db 5432

  # Reach port 80 at localhost:8080, and port 9090 at localhost:9090
  netctl forward shop_web 8080:80 9090`,
		Args:              cli.RequiresMinArgs(2),
		ValidArgsFunction: names(docker, serviceNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			var ports []*forwardedPort
			for _, arg := range args[1:] {
				p, err := parseForwardedPort(input.Trim(arg))
				if err != nil {
					return err
				}
				ports = append(ports, p)
			}
			return forward(cmd.Context(), docker, input.Trim(args[0]), ports)
		},
	}
}

// forwardedPort is one argument of the command. explicit is set if the user chose the local port.
type forwardedPort struct {
	local, target uint16
	explicit      bool
	listeners     []*net.TCPListener
}

func parseForwardedPort(arg string) (*forwardedPort, error) {
	if strings.HasSuffix(strings.ToLower(arg), "/udp") {
		return nil, fmt.Errorf("cannot forward %s: the API connection carries only TCP: publish the UDP port", arg)
	}
	local, target, explicit := strings.Cut(strings.TrimSuffix(strings.ToLower(arg), "/tcp"), ":")
	if !explicit {
		target = local
	}
	from, localErr := strconv.ParseUint(local, 10, 16)
	to, targetErr := strconv.ParseUint(target, 10, 16)
	if localErr != nil || targetErr != nil || to == 0 {
		return nil, fmt.Errorf("invalid port %q: use PORT or LOCAL:PORT, such as 5432 or 15432:5432", arg)
	}
	return &forwardedPort{local: uint16(from), target: uint16(to), explicit: explicit}, nil
}

// listen opens the local port, or a free port if the user did not choose one.
func (p *forwardedPort) listen(notices io.Writer) (err error) {
	if p.listeners, err = listenOnLoopback(p.local); err == nil {
		return nil
	}
	if p.explicit && p.local != 0 {
		return fmt.Errorf("%w: choose another local port, or use 0:%d for any free port", err, p.target)
	}
	if !p.explicit {
		fmt.Fprintf(notices, "Using a free port, because local port %d is not available (%v).\n", p.local, err)
	}
	for range 8 { // a port that is free for IPv4 can be in use for IPv6
		if p.listeners, err = listenOnLoopback(0); err == nil {
			break
		}
	}
	return err
}

// listenOnLoopback listens on the same port of 127.0.0.1 and, if the machine has IPv6, of ::1. Clients of localhost can
// try either address first, so they must not find another application at one of them.
func listenOnLoopback(port uint16) ([]*net.TCPListener, error) {
	// macOS and Windows allow the bind although a local server listens on all addresses, and would divert its clients.
	if runtime.GOOS != "linux" && port != 0 {
		if conn, err := net.DialTimeout("tcp4", fmt.Sprint("127.0.0.1:", port), time.Second/4); err == nil {
			conn.Close()
			return nil, fmt.Errorf("another application listens on local port %d", port)
		}
	}
	four, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(port)})
	if err != nil {
		return nil, err
	}
	six, err := net.ListenTCP("tcp6", &net.TCPAddr{IP: net.IPv6loopback, Port: four.Addr().(*net.TCPAddr).Port})
	if err == nil {
		return []*net.TCPListener{four, six}, nil
	}
	probe, noIPv6 := net.ListenTCP("tcp6", &net.TCPAddr{IP: net.IPv6loopback})
	if noIPv6 != nil {
		return []*net.TCPListener{four}, nil
	}
	probe.Close()
	four.Close()
	return nil, err
}

// forward serves the ports until ctx ends.
func forward(ctx context.Context, docker command.Cli, service string, ports []*forwardedPort) error {
	f := &forwarder{
		docker: docker, service: service, log: log.New(docker.Err(), "", 0),
		slots: make(chan struct{}, portforward.ConnectionsMax),
	}
	defer f.close()
	defer f.goroutines.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if _, err := f.replace(ctx, nil, false); err != nil {
		return err
	}
	for _, p := range ports {
		if err := p.listen(docker.Err()); err != nil {
			return err
		}
		for _, l := range p.listeners {
			context.AfterFunc(ctx, func() { l.Close() })
		}
	}
	for _, p := range ports {
		var addresses []string
		for _, l := range p.listeners {
			addresses = append(addresses, l.Addr().String())
		}
		fmt.Fprintf(docker.Out(), "Forwarding %s to port %d of %s\n",
			strings.Join(addresses, " and "), p.target, service)
	}
	for _, p := range ports {
		for _, l := range p.listeners {
			f.goroutines.Go(func() { f.accept(ctx, l, p.target) })
		}
	}
	<-ctx.Done()
	return nil
}

func (f *forwarder) accept(ctx context.Context, l *net.TCPListener, port uint16) {
	for {
		conn, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // the process is probably out of file descriptors
			f.log.Printf("Failed to accept a connection: %v", err)
			_ = wait.Sleep(ctx, time.Second) // the end of ctx also closes the listener
			continue
		}
		f.goroutines.Go(func() {
			if err := f.serve(ctx, conn, port); err != nil {
				if ctx.Err() == nil {
					f.log.Printf("Failed to forward a connection to port %d: %v", port, err)
				}
				portforward.Reset(conn)
			}
		})
	}
}

// forwarder sends all connections to one task, for as long as that task runs.
type forwarder struct {
	docker     command.Cli
	service    string
	log        *log.Logger
	slots      chan struct{}
	goroutines sync.WaitGroup

	// replacing lets one connection at a time replace the current session.
	replacing sync.Mutex
	current   atomic.Pointer[taskSession]
}

// serve relays a connection. It returns an error if it cannot establish the connection.
func (f *forwarder) serve(ctx context.Context, conn *net.TCPConn, port uint16) error {
	select {
	case f.slots <- struct{}{}:
		defer func() { <-f.slots }()
	default:
		return fmt.Errorf("reached the limit of %d connections: close some, or run another netctl forward",
			portforward.ConnectionsMax)
	}
	s := f.current.Load()
	relay, err := s.Connect(ctx, conn, port)
	if err != nil {
		// A task that is shutting down can close its port long before its session ends.
		next, failure := f.replace(ctx, s, errors.Is(err, portforward.ErrSessionLost))
		if failure != nil {
			return failure
		}
		if next != s {
			s = next
			relay, err = s.Connect(ctx, conn, port)
		}
	}
	if err != nil {
		return fmt.Errorf("task %s: %w", s.name, err)
	}
	_ = relay() // the client sees the reset, which is a normal event in many protocols
	return nil
}

func (f *forwarder) close() {
	if s := f.current.Load(); s != nil {
		s.Close()
	}
}
