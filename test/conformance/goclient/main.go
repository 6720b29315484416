// Command goclient manages services with Docker's latest Go client, as third-party tools do. It prints the client's
// results and removes the objects that it created. It imports no Shoal package.
package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
)

// timeout bounds the whole program.
const timeout = 2 * time.Minute

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "goclient:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	docker, err := client.New(client.FromEnv)
	if err != nil {
		return err
	}
	defer docker.Close()
	for _, step := range []func(context.Context, *client.Client) error{nodes, service, job} {
		if err := step(ctx, docker); err != nil {
			return err
		}
	}
	return nil
}

// nodes prints the API version that client and node agreed on, and the nodes.
func nodes(ctx context.Context, docker *client.Client) error {
	found, err := docker.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}
	fmt.Println("API version", docker.ClientVersion())
	for _, n := range found.Items {
		fmt.Println("node", n.Description.Hostname, n.Spec.Role, n.Status.State)
	}
	return nil
}

// service runs a service, scales it, asks a name in one of its containers, and prints the events of it.
func service(ctx context.Context, docker *client.Client) error {
	watch, stop := context.WithCancel(ctx)
	defer stop()
	events := docker.Events(watch, client.EventsListOptions{Filters: make(client.Filters).Add("service", "go-web")})
	made, err := docker.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: specOf("go-web", swarm.ServiceMode{
		Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))},
	})})
	if err != nil {
		return err
	}
	if err := scale(ctx, docker, made.ID, 3); err != nil {
		return err
	}
	if err := tasks(ctx, docker, made.ID, swarm.TaskStateRunning, 3); err != nil {
		return err
	}
	if err := lookup(ctx, docker, "go-web.2"); err != nil {
		return err
	}
	if _, err := docker.ServiceRemove(ctx, made.ID, client.ServiceRemoveOptions{}); err != nil {
		return err
	}
	for {
		select {
		case e := <-events.Messages:
			fmt.Println("event", e.Type, e.Action, e.Actor.Attributes["name"], e.Actor.Attributes["replicas.new"])
			if e.Action == "remove" {
				return nil
			}
		case err := <-events.Err:
			return err
		}
	}
}

func specOf(name string, mode swarm.ServiceMode, args ...string) swarm.ServiceSpec {
	return swarm.ServiceSpec{
		Annotations: swarm.Annotations{Name: name}, Mode: mode,
		TaskTemplate: swarm.TaskSpec{
			ContainerSpec: &swarm.ContainerSpec{Image: "shoal/whoami", Args: args},
			Networks:      []swarm.NetworkAttachmentConfig{{Target: "go-net"}},
		},
	}
}

func scale(ctx context.Context, docker *client.Client, id string, replicas uint64) error {
	now, err := docker.ServiceInspect(ctx, id, client.ServiceInspectOptions{})
	if err != nil {
		return err
	}
	now.Service.Spec.Mode.Replicated.Replicas = &replicas
	_, err = docker.ServiceUpdate(ctx, id, client.ServiceUpdateOptions{
		Version: now.Service.Version, Spec: now.Service.Spec,
	})
	return err
}

// tasks waits until so many tasks of a service are in a state, and prints them with their addresses.
func tasks(ctx context.Context, docker *client.Client, id string, state swarm.TaskState, want int) error {
	for {
		found, err := docker.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", id)})
		if err != nil {
			return err
		}
		there := slices.DeleteFunc(found.Items, func(t swarm.Task) bool { return t.Status.State != state })
		if len(there) == want {
			slices.SortFunc(there, func(a, b swarm.Task) int { return cmp.Compare(a.Slot, b.Slot) })
			for _, t := range there {
				fmt.Println("task", t.Slot, t.Status.State, t.NetworksAttachments[0].Addresses)
			}
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%d of %d tasks are %s: %w", len(there), want, state, ctx.Err())
		}
	}
}

// lookup runs a program in a container, and prints its output.
func lookup(ctx context.Context, docker *client.Client, container string) error {
	made, err := docker.ExecCreate(ctx, container, client.ExecCreateOptions{
		Cmd: []string{"/whoami", "lookup", "go-web"}, AttachStdout: true, AttachStderr: true,
	})
	if err != nil {
		return err
	}
	attached, err := docker.ExecAttach(ctx, made.ID, client.ExecAttachOptions{})
	if err != nil {
		return err
	}
	defer attached.Close()
	return show("exec", attached.Reader)
}

// job runs a job, and prints the output of its tasks.
func job(ctx context.Context, docker *client.Client) error {
	made, err := docker.ServiceCreate(ctx, client.ServiceCreateOptions{Spec: specOf("go-job", swarm.ServiceMode{
		ReplicatedJob: &swarm.ReplicatedJob{TotalCompletions: new(uint64(2))},
	}, "lookup", "localhost")})
	if err != nil {
		return err
	}
	if err := tasks(ctx, docker, made.ID, swarm.TaskStateComplete, 2); err != nil {
		return err
	}
	logs, err := docker.ServiceLogs(ctx, made.ID, client.ServiceLogsOptions{ShowStdout: true, ShowStderr: true})
	if err != nil {
		return err
	}
	defer logs.Close()
	if err := show("log", logs); err != nil {
		return err
	}
	_, err = docker.ServiceRemove(ctx, made.ID, client.ServiceRemoveOptions{})
	return err
}

// show prints each line of a multiplexed stream behind what it is.
func show(what string, stream io.Reader) error {
	var out strings.Builder
	if _, err := stdcopy.StdCopy(&out, &out, stream); err != nil {
		return err
	}
	for line := range strings.Lines(out.String()) {
		fmt.Print(what, " ", line)
	}
	return nil
}
