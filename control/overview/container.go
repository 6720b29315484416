package overview

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
)

const (
	// crashLoopExits is the number of failures in a row that make a crash loop. Applications often fail once or twice
	// while their database starts.
	crashLoopExits = 3
	// periodicUptime is the run time from which an exit with status 0 is not a failure, although it causes a restart.
	periodicUptime = 10 * time.Second
	// failuresMax bounds the containers in the report of one node.
	failuresMax = 20
)

// Exit is the end of one run of a standalone container, or a failed restart.
type Exit struct {
	At         time.Time
	Ran        time.Duration
	Code       int
	OOMKilled  bool
	StartError string
}

// Crashes counts the consecutive failures of a standalone container.
type Crashes struct {
	Count int
	Since time.Time
	Last  Exit
}

// With returns the crashes after another exit.
func (c Crashes) With(e Exit) Crashes {
	switch {
	case e.Code == 0 && e.Ran >= periodicUptime:
		return Crashes{}
	case c.Count == 0 || e.Ran >= soundUptime:
		return Crashes{Count: 1, Since: e.At, Last: e}
	}
	return Crashes{Count: c.Count + 1, Since: c.Since, Last: e}
}

// Container is what a node knows about one of its standalone containers.
type Container struct {
	ID, Name string
	// Crashes covers the time since a user last started the container.
	Crashes Crashes
	// Stopped is set if a user has stopped the container.
	Stopped bool
	// Active is set if the container is running, or if its restart policy will start it.
	Active bool
	// RetriesExhausted is set if the restart policy has reached its limit.
	RetriesExhausted bool
	// Uptime is 0 unless the container is running.
	Uptime time.Duration
	// UnhealthySince is zero unless the health check fails. HealthOutput is its output at that time.
	UnhealthySince time.Time
	HealthOutput   string
}

// Failure returns how the container is failing. The State is empty if it is not failing.
func (c Container) Failure() api.ContainerFailure {
	last := c.Crashes.Last
	f := api.ContainerFailure{ID: c.ID, Name: c.Name, Since: c.Crashes.Since, ExitCode: last.Code,
		OOMKilled: last.OOMKilled && last.Code != 0, Message: last.StartError}
	recent := c.Active && c.Uptime < min(max(2*last.Ran, leastUptime), soundUptime)
	switch {
	case c.Stopped:
		return api.ContainerFailure{}
	case recent && c.Crashes.Count >= crashLoopExits:
		f.State = api.FailureCrashLoop
	case !c.UnhealthySince.IsZero():
		return api.ContainerFailure{ID: c.ID, Name: c.Name, State: api.FailureUnhealthy, Since: c.UnhealthySince,
			Message: c.HealthOutput}
	case recent && f.OOMKilled:
		f.State = api.FailureRestarted
	case !c.Active && (f.OOMKilled || c.RetriesExhausted && last.Code != 0):
		f.State, f.Since = api.FailureExited, last.At
	default:
		return api.ContainerFailure{}
	}
	return f
}

// ReportFailures returns a node's report about its standalone containers, with the oldest failures first.
func ReportFailures(containers []Container) (report api.ContainerFailures) {
	for _, c := range containers {
		if f := c.Failure(); f.State != "" {
			report.List = append(report.List, f)
		}
	}
	slices.SortFunc(report.List, func(a, b api.ContainerFailure) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.ID, b.ID))
	})
	if len(report.List) > failuresMax {
		report.List, report.Omitted = report.List[:failuresMax], len(report.List)-failuresMax
	}
	return report
}

// ofContainers adds the problems of a node's standalone containers.
func ofContainers(n *api.Node, add func(key string, p Problem, args problem.Args)) {
	if n.Description.Engine.EngineVersion != "" && n.ProtocolVersion() < api.ContainerFailureVersion {
		add("/unchecked", Problem{Code: problem.ContainersUnchecked,
			Reason: "the node runs an earlier release, so its standalone containers are not checked"}, problem.Args{})
	}
	for _, f := range n.ContainerFailures.List {
		add("/"+f.ID, ofContainer(f), problem.Args{"container": f.Name})
	}
	if omitted := n.ContainerFailures.Omitted; omitted > 0 {
		reason := fmt.Sprintf("only %d of %d failing containers are listed", failuresMax, failuresMax+omitted)
		add("/more", Problem{Code: problem.ContainersOmitted, Reason: reason}, problem.Args{})
	}
}

func ofContainer(f api.ContainerFailure) Problem {
	p := Problem{Code: problem.ContainerStopped, Cause: problem.CauseContainerFailed, Since: f.Since, ContainerID: f.ID,
		Reason: cmp.Or(f.Message, fmt.Sprint("the process exited with status ", f.ExitCode))}
	if f.OOMKilled {
		p.Cause = problem.CauseContainerMemory
		p.Reason = fmt.Sprint("the process ran out of memory and was killed with status ", f.ExitCode)
	}
	switch f.State {
	case api.FailureCrashLoop:
		p.Code = problem.ContainerCrashLoop
	case api.FailureUnhealthy:
		p.Code, p.Reason = problem.ContainerUnhealthy, "the health check fails"
		if f.Message != "" {
			p.Reason += ": " + f.Message
		}
	case api.FailureRestarted:
		p.Code = problem.ContainerRestarted
	}
	return p
}
