// Command forward compares netctl forward with ssh -L on a lab of two hosts. One client outside the lab reaches the
// same task through each tunnel in turn. The task runs this program with the argument "serve".
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

// taskPort is the port of the task. Its node also publishes the port, because sshd cannot enter the task's namespace.
const taskPort = 7000

// bench is one run of the benchmark.
type bench struct {
	lab *lab.Lab
	// dir contains the keys and settings.
	dir       string
	bin, sshd string
	rounds    int
	slice     time.Duration
}

func main() { harness.Main("forward", run) }

func run(ctx context.Context) (err error) {
	var b bench
	config := lab.Config{Hosts: 2, Prefix: "fwd", Dir: "/run/shoal-forward", Subnet: "10.75.0.0/24", RemoteAPI: true}
	harness.LocationFlags(&config)
	flag.StringVar(&b.bin, "bin", "bin", "the directory with shoald, netctl and whoami.tar")
	flag.StringVar(&b.sshd, "sshd", ".cache/clients/sshd", "the OpenSSH server")
	flag.IntVar(&b.rounds, "rounds", 9, "measurements of each tunnel")
	flag.DurationVar(&b.slice, "slice", 200*time.Millisecond, "duration of one measurement")
	flag.Parse()
	if flag.Arg(0) == "serve" {
		signal.Reset() // the task must exit on its stop signal
		return serve()
	}
	if flag.NArg() > 0 || b.rounds < 1 || b.slice <= 0 {
		return errors.New("the command takes no arguments, and all numbers must be positive")
	}
	if b.bin, err = filepath.Abs(b.bin); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "shoal-forward"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(b.dir)) }()
	config.Shoald, config.Images = filepath.Join(b.bin, "shoald"), []string{filepath.Join(b.bin, "whoami.tar")}
	if err := b.writeSSHFiles(ctx); err != nil {
		return err
	}
	return harness.WithLab(ctx, config, func(l *lab.Lab) error { return b.measureOn(ctx, l) })
}

// measureOn compares the tunnels to a task on each host.
func (b *bench) measureOn(ctx context.Context, l *lab.Lab) error {
	b.lab = l
	running := newProcesses(ctx)
	defer running.stop()
	for _, h := range b.lab.Hosts() {
		if err := errors.Join(b.startTask(ctx, h), b.startSSHServer(running, h)); err != nil {
			return err
		}
	}
	for _, h := range b.lab.Hosts() {
		tunnels, err := b.openTunnels(running, h)
		if err != nil {
			return err
		}
		fmt.Printf("\nTask on %s, with h1 as the manager\n", h.Name)
		if err := b.compare(ctx, tunnels); err != nil {
			return err
		}
	}
	return nil
}

// startTask creates a service that has the name of its host.
func (b *bench) startTask(ctx context.Context, h lab.Host) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	spec := lab.Service(h.Name, 1, lab.On(h.Name))
	spec.TaskTemplate.ContainerSpec.Command = []string{"/forward", "serve"}
	spec.TaskTemplate.ContainerSpec.User = "0"
	spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: self, Target: "/forward"}}
	spec.EndpointSpec = &swarm.EndpointSpec{Ports: []swarm.PortConfig{
		{TargetPort: taskPort, PublishedPort: taskPort, PublishMode: swarm.PortConfigPublishModeHost},
	}}
	if err := b.lab.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
		return err
	}
	return lab.WaitFor(ctx, time.Minute, "the task on "+h.Name, func(ctx context.Context) error {
		_, err := lab.Running(ctx, b.lab, h.Name, 1)
		return err
	})
}
