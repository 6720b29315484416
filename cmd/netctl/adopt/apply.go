package adopt

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/docker/docker/api/types/container"
	"github.com/docker/docker/api/types/mount"
	"github.com/docker/docker/api/types/network"
	"github.com/docker/docker/api/types/versions"
	"github.com/docker/docker/api/types/volume"
	"github.com/docker/docker/client"

	"shoal/internal/wait"
)

const (
	// steadyFor is how long a container must run before it counts as moved.
	steadyFor = 3 * time.Second
	// pollEvery is the pause between two looks at a container that has started.
	pollEvery = 200 * time.Millisecond
	// stepTimeout limits a request that goes on after an interrupt, and each step of taking a move back.
	stepTimeout = 15 * time.Minute
)

// applier carries out one plan.
type applier struct {
	plan     *Plan
	from, to client.APIClient
	out      io.Writer
	// undo has what takes back each step so far, the first step first.
	undo []undoStep
	// made has the ids of the new containers, by name.
	made map[string]string
	// started has the names of the new containers that may have run.
	started map[string]bool
	// holder is a program that keeps the container for unheld volumes running, nil to leave that stopped.
	holder []byte
}

type undoStep struct {
	what string
	do   func(context.Context) error
}

// Apply moves the containers of the plan together, and tells out of its steps. Those that ran must run again within
// patience, and be healthy if they were. Otherwise, and when ctx ends, all of them go on where they were.
func (p *Plan) Apply(ctx context.Context, from, to client.APIClient, patience time.Duration, out io.Writer) error {
	a := &applier{plan: p, from: from, to: to, out: out, made: map[string]string{}, started: map[string]bool{}}
	err := a.run(ctx, patience)
	if err == nil {
		a.summary()
		return nil
	}
	return a.takeBack(ctx, err, "nothing has moved: the containers are with "+p.from.Name+" as before")
}

// takeBack takes back the steps so far after err. It returns err with the outcome, or with what is left to do.
func (a *applier) takeBack(ctx context.Context, err error, outcome string) error {
	if ctx.Err() != nil {
		err = errors.New("interrupted")
	}
	var failed []error
	for _, step := range slices.Backward(a.undo) {
		if err := whole(ctx, step.do); err != nil {
			failed = append(failed, fmt.Errorf("left for you to do: %s: %w", step.what, err))
		}
	}
	if len(failed) > 0 {
		return errors.Join(append([]error{err}, failed...)...)
	}
	return fmt.Errorf("%w\n%s", err, outcome)
}

// whole runs a step to its end even if ctx ends. The daemon would go on with it, and undoing it must come after that.
func whole(ctx context.Context, step func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	return step(ctx)
}

func (a *applier) tell(format string, args ...any) {
	fmt.Fprintln(a.out, printable(fmt.Sprintf(format, args...)))
}

func (a *applier) onFailure(what string, do func(context.Context) error) {
	a.undo = append(a.undo, undoStep{what, do})
}

// run does all that takes long and needs no pause before it stops the first container.
func (a *applier) run(ctx context.Context, patience time.Duration) error {
	moves, backward := a.plan.moves(), a.plan.moves()
	slices.Reverse(backward)
	deadline := time.Time{}
	each := func(list []*move, what string, step func(context.Context, *move) error) func(context.Context) error {
		return func(ctx context.Context) error {
			for _, m := range list {
				if err := ctx.Err(); err != nil {
					return err
				}
				if err := step(ctx, m); err != nil {
					return fmt.Errorf("%s %s: %w", what, m.name, err)
				}
			}
			return nil
		}
	}
	for _, phase := range []func(context.Context) error{
		a.copyUnusedImages, each(moves, "copy the image of", a.prepare), a.makeVolumes,
		func(ctx context.Context) error { return a.makeNetworks(ctx, false) },
		each(backward, "stop", a.stop),
		func(ctx context.Context) error { return a.makeNetworks(ctx, true) },
		each(moves, "create", a.create), each(moves, "set aside", a.setAside), each(moves, "start", a.start),
		func(context.Context) error { deadline = time.Now().Add(patience); return nil },
		each(moves, "watch", func(ctx context.Context, m *move) error { return a.watch(ctx, m, deadline) }),
	} {
		if err := phase(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (a *applier) copyUnusedImages(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(a.plan.images)) {
		if err := a.copyImage(ctx, a.plan.images[name], name, nil); err != nil {
			return fmt.Errorf("copy image %s: %w", name, err)
		}
	}
	return nil
}

func (a *applier) prepare(ctx context.Context, m *move) error {
	if err := a.copyImage(ctx, m.old.Image, m.config.Image, nil); err != nil {
		return err
	}
	_, _, err := a.imageFor(ctx, m) // most containers delete nothing more until they stop
	return err
}

// imageFor returns the image for the new container, which the other daemon has then, and the files to write into it.
func (a *applier) imageFor(ctx context.Context, m *move) (name string, c changes, err error) {
	if c, err = a.changesOf(ctx, m); err != nil || len(c.deleted) == 0 {
		return m.config.Image, c, err
	}
	name = withoutName(m.old.Image, c.deleted)
	return name, c, a.copyImage(ctx, m.old.Image, name, c.deleted)
}

// makeVolumes makes volumes that lead to the data of the old ones. They stay after a failure: no request that removes
// a volume is ever sent.
func (a *applier) makeVolumes(ctx context.Context) error {
	if err := a.hold(ctx); err != nil {
		return fmt.Errorf("create the container that holds unused volumes: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(a.plan.volumes)) {
		if _, err := a.to.VolumeCreate(ctx, a.plan.volumes[name]); err != nil {
			return fmt.Errorf("create volume %s: %w", name, err)
		}
	}
	return nil
}

// holderPrefix begins the name of a container that holds volumes.
const holderPrefix = "volumes.moved-"

// hold gives the volumes without a container one, so that docker volume prune leaves them. One that runs also outlasts
// docker system prune.
func (a *applier) hold(ctx context.Context) (err error) {
	if len(a.plan.unheld) == 0 {
		return nil
	}
	host := &container.HostConfig{NetworkMode: network.NetworkNone}
	for _, name := range a.plan.unheld {
		host.Mounts = append(host.Mounts, mount.Mount{Type: mount.TypeVolume, Source: name, Target: "/" + name,
			ReadOnly: true, VolumeOptions: &mount.VolumeOptions{NoCopy: true}})
	}
	name := holderPrefix + short(digestOf([]byte(strings.Join(a.plan.unheld, " "))))
	config := &container.Config{Image: holderImage, Cmd: []string{"holds-volumes"}}
	if a.holder == nil {
		if err = a.makeHolderImage(ctx); err == nil {
			_, err = a.from.ContainerCreate(ctx, config, host, nil, nil, name)
		}
		return err
	}
	if config.Image, err = programImage(ctx, a.from, a.holder); err != nil {
		return err
	}
	config.Cmd, host.RestartPolicy.Name = []string{programPath, HelperCommand, "wait"}, container.RestartPolicyAlways
	if _, err := a.from.ContainerCreate(ctx, config, host, nil, nil, name); err != nil && !errdefs.IsConflict(err) {
		return err
	}
	return a.from.ContainerStart(ctx, name, container.StartOptions{})
}

func (a *applier) makeNetworks(ctx context.Context, handOver bool) error {
	for _, name := range slices.Sorted(maps.Keys(a.plan.networks)) {
		n := a.plan.networks[name]
		if n.handOver != handOver {
			continue
		}
		err := whole(ctx, func(ctx context.Context) error {
			if handOver {
				if err := a.from.NetworkRemove(ctx, n.old.ID); err != nil {
					return err
				}
				a.onFailure("create network "+name+" again",
					func(ctx context.Context) error { return a.remake(ctx, n) })
			}
			made, err := a.to.NetworkCreate(ctx, name, n.create)
			if err == nil {
				a.onFailure("remove network "+name+" from "+a.plan.to.Name,
					func(ctx context.Context) error { return a.to.NetworkRemove(ctx, made.ID) })
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("move network %s: %w", name, err)
		}
	}
	return nil
}

// remake creates a removed network again. It has another id, so its containers must be connected anew.
func (a *applier) remake(ctx context.Context, n *networkMove) error {
	name := n.old.Name
	_, err := a.from.NetworkCreate(ctx, name, optionsOf(&n.old))
	for _, m := range a.plan.moves() {
		if _, on := m.old.NetworkSettings.Networks[name]; on && err == nil && !a.plan.from.IsShoal() {
			err = errors.Join(a.from.NetworkDisconnect(ctx, name, m.old.ID, true),
				a.from.NetworkConnect(ctx, name, m.old.ID, new(chosenOn(m.old, name))))
		}
	}
	return err
}

func (a *applier) stop(ctx context.Context, m *move) error {
	now, err := inspect(ctx, a.from, m.old.ID)
	if err != nil {
		return err
	}
	if now.State.Running != m.old.State.Running {
		return errors.New("it has started or ended since the plan was made: run the command again")
	}
	if !now.State.Running {
		return nil
	}
	a.tell("stopping %s", m.name)
	a.onFailure("start "+m.name+" on "+a.plan.from.Name, func(ctx context.Context) error {
		if id := a.made[m.name]; id != "" {
			return fmt.Errorf("container %s of %s may still write to its volumes: stop that first", short(id),
				a.plan.to.Name)
		}
		return a.from.ContainerStart(ctx, m.old.ID, container.StartOptions{})
	})
	return whole(ctx, func(ctx context.Context) error {
		return a.from.ContainerStop(ctx, m.old.ID, container.StopOptions{})
	})
}

func (a *applier) create(ctx context.Context, m *move) error {
	name, files, err := a.imageFor(ctx, m)
	if err != nil {
		return err
	}
	if len(files.deleted) > 0 {
		a.tell("%s has deleted files of its image, so it gets the image %s, which lacks them", m.name, name)
	}
	config, first := m.config, &network.NetworkingConfig{}
	config.Image = name
	if len(m.endpoints) > 0 { // older daemons take one network at first
		e := m.endpoints[0]
		if versions.LessThan(a.to.ClientVersion(), "1.44") {
			//nolint:staticcheck // older daemons have the address only here
			config.MacAddress, e.settings.MacAddress = e.settings.MacAddress, ""
		}
		first.EndpointsConfig = map[string]*network.EndpointSettings{e.network: &e.settings}
	}
	var made container.CreateResponse
	if err := whole(ctx, func(ctx context.Context) (err error) {
		made, err = a.to.ContainerCreate(ctx, &config, new(m.host), first, nil, m.name)
		return err
	}); err != nil {
		return err
	}
	a.made[m.name] = made.ID
	a.onFailure("stop "+m.name+" on "+a.plan.to.Name, func(ctx context.Context) error { return a.discard(ctx, m) })
	for _, warning := range made.Warnings {
		a.tell("%s: %s", m.name, warning)
	}
	for _, e := range m.endpoints[min(1, len(m.endpoints)):] {
		if err := a.to.NetworkConnect(ctx, e.network, made.ID, &e.settings); err != nil {
			return err
		}
	}
	if err := a.copyFiles(ctx, m, made.ID, files); err != nil {
		return fmt.Errorf("copy its files: %w", err)
	}
	return nil
}

// discard takes a new container out of the way. One that has run stays, with its output and its files.
func (a *applier) discard(ctx context.Context, m *move) error {
	id := a.made[m.name]
	if !a.started[m.name] {
		delete(a.made, m.name)
		return a.to.ContainerRemove(ctx, id, container.RemoveOptions{})
	}
	err := a.to.ContainerStop(ctx, id, container.StopOptions{})
	if err != nil && !errdefs.IsNotFound(err) {
		return err
	}
	if delete(a.made, m.name); err != nil {
		return nil //nolint:nilerr // somebody has removed it
	}
	name := m.name + ".failed-" + short(id)
	a.tell("%s keeps the stopped container %s: docker logs shows its output", a.plan.to.Name, name)
	return errors.Join(setPolicy(ctx, a.to, id, never), a.to.ContainerRename(ctx, id, name))
}

var never = container.RestartPolicy{Name: container.RestartPolicyDisabled}

func setPolicy(ctx context.Context, c client.APIClient, id string, policy container.RestartPolicy) error {
	_, err := c.ContainerUpdate(ctx, id, container.UpdateConfig{RestartPolicy: policy})
	return err
}

// setAside keeps the old container from starting after a reboot or by its name: two would write to the same volumes.
func (a *applier) setAside(ctx context.Context, m *move) error {
	return whole(ctx, func(ctx context.Context) error {
		if policy := m.old.HostConfig.RestartPolicy; !policy.IsNone() {
			a.onFailure(fmt.Sprintf("give %s the restart policy %s again", m.name, policy.Name),
				func(ctx context.Context) error { return setPolicy(ctx, a.from, m.old.ID, policy) })
			if err := setPolicy(ctx, a.from, m.old.ID, never); err != nil {
				return err
			}
		}
		err := a.from.ContainerRename(ctx, m.old.ID, movedName(m.old))
		if err == nil {
			a.onFailure("rename "+movedName(m.old)+" to "+m.name,
				func(ctx context.Context) error { return a.from.ContainerRename(ctx, m.old.ID, m.name) })
		}
		return err
	})
}

func (a *applier) start(ctx context.Context, m *move) error {
	if !m.old.State.Running {
		return nil
	}
	a.tell("starting %s on %s", m.name, a.plan.to.Name)
	a.started[m.name] = true
	return whole(ctx, func(ctx context.Context) error {
		return a.to.ContainerStart(ctx, a.made[m.name], container.StartOptions{})
	})
}

// watch waits until a new container is as well as the old one was.
func (a *applier) watch(ctx context.Context, m *move, deadline time.Time) error {
	for m.old.State.Running {
		now, err := inspect(ctx, a.to, a.made[m.name])
		if err != nil {
			return err
		}
		since, _ := time.Parse(time.RFC3339Nano, now.State.StartedAt) // both daemons have this machine's clock
		lacks := ""
		switch s := now.State; {
		case !s.Running && !s.Restarting:
			return fmt.Errorf("it has ended on %s with exit code %d", a.plan.to.Name, s.ExitCode)
		case s.Restarting || time.Since(since) < steadyFor:
			lacks = "does not keep running"
		case healthy(m.old.State) && !healthy(s):
			lacks = "is not healthy"
		default:
			return nil
		}
		if time.Now().After(deadline.Add(steadyFor)) {
			return fmt.Errorf("it %s on %s: a longer --wait gives it more time", lacks, a.plan.to.Name)
		}
		wait.Sleep(ctx, pollEvery) // the next request fails if ctx has ended
	}
	return nil
}

func healthy(s *container.State) bool { return s.Health != nil && s.Health.Status == container.Healthy }

func (a *applier) summary() {
	for _, m := range a.plan.moves() {
		a.tell("%s has moved to %s", m.name, a.plan.to.Name)
	}
	inPlace := slices.ContainsFunc(a.plan.from.Volumes, func(v *volume.Volume) bool {
		there := a.plan.to.volume(v.Name)
		return a.plan.volumes[v.Name].DriverOpts["device"] == v.Mountpoint ||
			there != nil && directoryOf(there) == v.Mountpoint
	})
	if inPlace {
		a.tell("%s still has the data of volumes. Its stopped containers *.moved-* hold them against docker volume "+
			"prune: run neither docker container prune nor docker system prune there", a.plan.from.Name)
	}
}
