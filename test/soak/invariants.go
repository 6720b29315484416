package soak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/dataplane/netfilter/netfiltertest"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
)

// invariant is a promise of the manual.
type invariant struct {
	name  string
	check func(*cluster, context.Context, *outcome) error
	// eventually is set if the cluster may need time to keep the promise after a step.
	eventually bool
}

// outcome is what happened during a step.
type outcome struct {
	Step
	began    time.Time
	failures []load.Sample
	// logSizes contains the size of each daemon's log before the step.
	logSizes map[string]int
	// protections contains the protective labels of each service before the step.
	protections map[string][]string
}

// settling lists the invariants that are checked while the clients still run.
var settling = []invariant{
	{"one cluster accepts writes", (*cluster).oneClusterExists, true},
	{"every service runs its tasks", (*cluster).servicesConverge, true},
	{"the database is available", (*cluster).databaseResponds, true},
	{"all routes lead to the current version", (*cluster).routesAgree, true},
	{"a published UDP port responds on every host", (*cluster).datagramsReturn, true},
	{"the project keeps its data, files and image", (*cluster).projectIsIntact, true},
	{"standalone containers keep running", (*cluster).containersRespond, true},
	{"a static address responds and is the source", (*cluster).staticAddressWorks, true},
	{"the LAN and the node reach a service on the LAN", (*cluster).lanServiceResponds, true},
	{"outbound connections use their gateways", (*cluster).gatewaysWork, true},
	{"a request wakes a service without tasks", (*cluster).idleServiceWakes, true},
	{"the cron job runs", journalChanges("job"), true},
	{"the denied client is rejected", journalChanges("denied"), true},
	{"managers keep a few snapshots, and workers none", (*cluster).snapshotsAreKept, true},
	{"netctl status is clean", (*cluster).statusIsClean, true},
}

// settled lists the invariants that are checked after the clients have stopped.
var settled = []invariant{
	{"the history of the database is linearizable", (*cluster).historyIsLinearizable, false},
	{"two tasks never use one address on the LAN", (*cluster).lanAddressWasUnique, false},
	{"no outbound packet has another source address", (*cluster).sourcesWereFixed, false},
	{"planned operations lose no request", (*cluster).nothingWasLost, false},
	{"planned operations log no error", (*cluster).nothingWasLogged, false},
	{"planned operations send no notification", (*cluster).nothingWasSent, false},
	{"each outage is reported once and ended once", (*cluster).alertsAlternate, false},
	{"no protection ends without a message", (*cluster).lostProtectionsWereReported, false},
	{"nft accepts a host's saved ruleset", (*cluster).rulesetLoads, false},
}

// check stops at the first broken invariant. The workload's own reports take precedence, because they name the cause.
func (c *cluster) check(ctx context.Context, invariants []invariant, o *outcome) error {
	for _, i := range invariants {
		var err error
		if i.eventually {
			err = c.await(ctx, "convergence", func(ctx context.Context) error {
				if c.reportedViolation() != nil {
					return nil
				}
				return i.check(c, ctx, o)
			})
		} else {
			err = i.check(c, ctx, o)
		}
		if violation := c.reportedViolation(); violation != nil {
			return violation
		}
		if err != nil {
			return Violation{i.name, err}
		}
	}
	return nil
}

// Violation is a broken promise.
type Violation struct {
	Invariant string
	Cause     error
}

func (v Violation) Error() string { return "violated: " + v.Invariant + ": " + v.Cause.Error() }

func (c *cluster) reportedViolation() error {
	if text, err := os.ReadFile(c.path("journal/violations")); err == nil {
		return Violation{"no task starts on a stale copy, and no denied client connects", errors.New(string(text))}
	}
	return nil
}

func (c *cluster) runningTasks(ctx context.Context, service string) ([]swarm.Task, error) {
	tasks, err := lab.List[swarm.Task](ctx, c.manager(), "/tasks", map[string][]string{"service": {service}})
	return slices.DeleteFunc(tasks, func(t swarm.Task) bool { return t.Status.State != swarm.TaskStateRunning }), err
}

func (c *cluster) servicesConverge(ctx context.Context, _ *outcome) error {
	services, err := lab.List[swarm.Service](ctx, c.manager(), "/services", nil)
	if err != nil {
		return err
	}
	for _, s := range services {
		want := Hosts
		switch mode := s.Spec.Mode; {
		case mode.ReplicatedJob != nil || s.Spec.Name == "soak_idle":
			continue
		case mode.Replicated != nil:
			want = int(*mode.Replicated.Replicas)
		}
		if u := s.UpdateStatus; u != nil && !strings.HasSuffix(string(u.State), "completed") {
			return fmt.Errorf("the update of %s is %s: %s", s.Spec.Name, u.State, u.Message)
		}
		tasks, err := lab.Running(ctx, c.manager(), s.Spec.Name, want)
		if err != nil {
			return err
		}
		for _, t := range tasks { // an update has no status until the leader has begun it
			if got, want := describeSpec(t.Spec), describeSpec(s.Spec.TaskTemplate); got != want {
				return fmt.Errorf("a task of %s has %s instead of %s", s.Spec.Name, got, want)
			}
		}
		if running, err := c.runningTasks(ctx, s.Spec.Name); len(running) != want {
			return errors.Join(fmt.Errorf("%s runs %d tasks instead of %d", s.Spec.Name, len(running), want), err)
		}
	}
	return nil
}

// describeSpec returns the fields of a task's specification that the operations change.
func describeSpec(spec swarm.TaskSpec) string {
	c := spec.ContainerSpec
	text := fmt.Sprintf("the image %s, the environment %v, %d forced updates", c.Image, c.Env, spec.ForceUpdate)
	for _, secret := range c.Secrets {
		text += ", the secret " + secret.SecretID
	}
	return text
}

func (c *cluster) snapshotsAreKept(context.Context, *outcome) error {
	const most = 8
	if c.runsRelease() {
		return nil
	}
	for _, h := range c.Lab.Hosts() {
		files, err := filepath.Glob(filepath.Join(h.State, "snapshots", "*"))
		if len(files) > most || (len(files) > 0) != h.Manager() {
			return errors.Join(fmt.Errorf("%s has %q", h.Name, files), err)
		}
	}
	return nil
}

func (c *cluster) statusIsClean(ctx context.Context, _ *outcome) error { return c.run(ctx, "status") }

func (c *cluster) databaseResponds(ctx context.Context, _ *outcome) error {
	for host := range Hosts {
		if err := c.accessDatabase(ctx, host, true); err != nil {
			return err
		}
	}
	return nil
}

// routesAgree expects the image of the service's specification, and the same secret, from all tasks.
func (c *cluster) routesAgree(ctx context.Context, _ *outcome) error {
	tasks, err := c.runningTasks(ctx, "soak_web")
	image, imageErr := c.query(ctx, "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} soak_web")
	if err := errors.Join(err, imageErr); err != nil {
		return err
	}
	tag, _, _ := strings.Cut(strings.TrimPrefix(image[0], "soak/app:"), "@")
	secrets := map[string]bool{}
	for _, route := range c.routes() {
		text, err := route.Ask(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", route.Name, err)
		}
		task, secret, found := strings.Cut(strings.TrimPrefix(text, "task="), "\nimage="+tag+"\n")
		secrets[secret] = true
		if !found || len(secrets) > 1 || !slices.ContainsFunc(tasks, func(t swarm.Task) bool { return t.ID == task }) {
			return fmt.Errorf("%s leads to %q, with the image %s and the secrets %v", route.Name, text, tag, secrets)
		}
	}
	return nil
}

func (c *cluster) containersRespond(ctx context.Context, _ *outcome) error {
	for _, h := range c.standaloneHosts() {
		if _, err := c.get(ctx, h.Address, 8081, "/"); err != nil {
			return err
		}
	}
	return nil
}

// idleServiceWakes sends a request only after some steps, so that the service has time to scale to zero.
func (c *cluster) idleServiceWakes(ctx context.Context, o *outcome) error {
	if o.Fault == "" && o.Seed%4 != 0 {
		return nil
	}
	_, err := c.getSite(ctx, c.floating, "idle.soak.test")
	return err
}

// journalChanges returns a check that a task has recently written a file.
func journalChanges(name string) func(*cluster, context.Context, *outcome) error {
	const recent = 10 * time.Second
	return func(c *cluster, _ context.Context, _ *outcome) error {
		info, err := os.Stat(c.path("journal/" + name))
		if err == nil && time.Since(info.ModTime()) > recent {
			err = fmt.Errorf("the last time was %s", info.ModTime().UTC().Format(time.TimeOnly))
		}
		return err
	}
}

func (c *cluster) historyIsLinearizable(ctx context.Context, _ *outcome) error {
	if err := c.accessDatabase(ctx, 0, false); err != nil {
		return err
	}
	return c.history.check()
}

func (c *cluster) nothingWasLost(_ context.Context, o *outcome) error {
	op := operations[o.Operation]
	if op.removesHost || op.losesHosts || o.Fault != "" && (!faults[o.Fault].harmless || o.Operation != "") {
		return nil
	}
	// The previous release holds no connections, and a node without its daemon cannot reply to a new task.
	databaseMayFail := c.runsRelease() || op.restarts || o.Fault != ""
	lost := slices.DeleteFunc(o.failures, func(s load.Sample) bool {
		return s.Route == floatingRoute && (op.movesAddress || o.Fault != "") ||
			s.Route == databaseRoute && databaseMayFail
	})
	if len(lost) > 0 {
		return fmt.Errorf("in the step that began at %s:\n%s", o.began.UTC().Format(time.TimeOnly+".000"),
			load.Details(lost, o.began))
	}
	return nil
}

func (c *cluster) nothingWasLogged(_ context.Context, o *outcome) (err error) {
	if o.Fault != "" || operations[o.Operation].losesHosts ||
		c.runsRelease() || c.Release != "" && o.Operation == "upgrade" && c.upgrades == 1 {
		return nil
	}
	for _, h := range c.Lab.Hosts() {
		text, readErr := os.ReadFile(h.LogFile())
		err = errors.Join(err, readErr)
		for line := range strings.Lines(string(text[min(o.logSizes[h.Name], len(text)):])) {
			if strings.Contains(line, " level=ERROR ") {
				err = errors.Join(err, fmt.Errorf("%s: %s", h.Name, strings.TrimSpace(line)))
			}
		}
	}
	return err
}

// rulesetLoads checks one host per step.
func (c *cluster) rulesetLoads(ctx context.Context, o *outcome) error {
	if c.runsRelease() {
		return nil
	}
	return netfiltertest.LoadListing(ctx, c.Lab.Hosts()[o.Seed%Hosts].NamespacePath())
}

// databaseIsReachable expects the database to respond through another host while the victim's daemon is down.
func (c *cluster) databaseIsReachable(ctx context.Context, victim lab.Host) error {
	err := c.await(ctx, "a write", func(ctx context.Context) error {
		return c.accessDatabase(ctx, c.otherHost(victim.Name).Index-1, true)
	})
	if err != nil {
		return Violation{"tasks stay reachable while their daemon is down", err}
	}
	return nil
}

// outageIsReported expects an error from netctl status while the database has been unavailable for a long time.
func (c *cluster) outageIsReported(ctx context.Context) error {
	const long = 10 * time.Second
	err := c.await(ctx, "a report of the outage", func(ctx context.Context) error {
		text, err := c.output(ctx, c.manager(), "status", nil)
		if down := c.history.unavailableFor(); err == nil && down > long {
			return fmt.Errorf("the database has been down for %s, but the status is:\n%s", load.Round(down), text)
		}
		return nil
	})
	if err != nil {
		return Violation{"netctl status reports an unavailable service", err}
	}
	return nil
}
