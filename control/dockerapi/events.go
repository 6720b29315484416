package dockerapi

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/internal/wait"
)

// eventBuffer is how many commits a reader of events may lag behind.
const eventBuffer = 1024

// membershipCheck is how often Events checks whether the node has become a manager, or a manager of another cluster.
const membershipCheck = time.Second

// Events calls send for every change of a service, node, network, secret or config and for every task failure until
// ctx ends, in order and from one goroutine. While the node is not a manager there are no such events. Some are lost if
// the reader lags too far behind, or if the manager replaces its state by a snapshot.
func (a *API) Events(ctx context.Context, send func(events.Message)) {
	for {
		if s := a.cfg.Store(); s != nil {
			a.follow(ctx, s, send)
		}
		if wait.Tick(ctx, membershipCheck) != nil {
			return
		}
	}
}

// follow sends the events of one store until ctx ends, the node no longer uses that store, or changes were lost.
func (a *API) follow(ctx context.Context, s *store.Store, send func(events.Message)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	batches := s.Subscribe(ctx, eventBuffer)
	for check := time.After(wait.UntilTick(membershipCheck)); ; {
		select {
		case <-check:
			if a.cfg.Store() != s {
				return
			}
			check = time.After(wait.UntilTick(membershipCheck))
		case batch, ok := <-batches:
			if !ok || batch.Err != nil {
				return
			}
			sendEvents(batch, send)
			if a.cfg.Committed != nil {
				a.cfg.Committed(batch)
			}
		}
	}
}

// sendEvents sends the events of one commit.
func sendEvents(batch store.Batch, send func(events.Message)) {
	for _, c := range batch.Changes {
		if m, ok := eventOf(c, batch.At); ok {
			send(withStack(withAuthor(m, batch.Author), c, batch.View))
		}
		if m, ok := failureEvent(c, batch.View); ok {
			send(withStack(m, c, batch.View))
		}
		for _, m := range volumeEvents(c, batch) {
			send(withAuthor(m, batch.Author))
		}
	}
}

// volumeEvents returns the events for the start and the end of a move, and for a release by a user.
func volumeEvents(c store.Change, batch store.Batch) (list []events.Message) {
	add := func(action events.Action, volume string, a attributes) {
		a["name"] = volume
		list = append(list, events.Message{
			Type: events.VolumeEventType, Action: action, Actor: events.Actor{ID: volume, Attributes: a},
			Scope: scopeSwarm, Time: batch.At.Unix(), TimeNano: batch.At.UnixNano(),
		})
	}
	host := func(id string) string { return eventText(batch.View.Hostname(id), eventNameLengthMax) }
	switch o := c.New.(type) {
	case *api.VolumeMove:
		if old, existed := c.Old.(*api.VolumeMove); existed && (!old.Undecided() || o.Undecided()) {
			return nil
		}
		for _, volume := range o.Volumes {
			add("move", volume, attributes{"from": host(o.From), "to": host(o.To), "phase": string(o.Phase)})
		}
	case *api.VolumeBinding:
		// The commit of a move also releases a copy.
		old, existed := c.Old.(*api.VolumeBinding)
		if o.Released && (!existed || !old.Released) && batch.Author != store.SystemAuthor {
			add("release", o.Volume, attributes{"node": host(o.NodeID)})
		}
	}
	return list
}

// withAuthor adds the author of a change to its event. Shoal's own changes have a separate attribute, so that no user
// name can be mistaken for Shoal.
func withAuthor(m events.Message, author store.Author) events.Message {
	switch author {
	case store.UnknownAuthor:
	case store.SystemAuthor:
		m.Actor.Attributes["automatic"] = "true"
	default:
		m.Actor.Attributes[wire.EventUser] = eventText(string(author), eventTextLengthMax)
	}
	return m
}

// failureActions are the event actions for the states of failed tasks.
var failureActions = map[swarm.TaskState]events.Action{
	swarm.TaskStateFailed: "fail", swarm.TaskStateRejected: "reject",
}

// failureEvent returns an event if the change reports that a service's task has failed or was rejected.
func failureEvent(c store.Change, v *store.View) (m events.Message, ok bool) {
	old, _ := c.Old.(*api.Task)
	t, _ := c.New.(*api.Task)
	if old == nil || t == nil || t.Standalone() ||
		failureActions[t.Status.State] == "" || failureActions[old.Status.State] != "" {
		return m, false
	}
	a := attributes{
		"name": taskName(t), "service": t.ServiceName, "service.id": t.ServiceID, "node.id": t.NodeID,
		"error": eventText(t.Status.Err, eventTextLengthMax),
	}
	if n := v.Node(t.NodeID); n != nil {
		a["node"] = eventText(nodeName(n), eventNameLengthMax)
	}
	if status := t.Status.ContainerStatus; status != nil && status.ExitCode != 0 {
		a["exitCode"] = strconv.Itoa(status.ExitCode)
	}
	return events.Message{
		Type: wire.TaskEventType, Action: failureActions[t.Status.State],
		Actor: events.Actor{ID: t.ID, Attributes: a},
		Scope: scopeSwarm, Time: t.UpdatedAt.Unix(), TimeNano: t.UpdatedAt.UnixNano(),
	}, true
}

// withStack adds the stack of the event's object to its attributes, which decides whether a deployer gets the event.
// The object may be gone when the event is read.
func withStack(m events.Message, c store.Change, v *store.View) events.Message {
	if stack := access.StackOf(v, cmp.Or(c.New, c.Old)); stack != "" {
		m.Actor.Attributes[api.LabelStack] = stack
	}
	return m
}

// eventOf returns the event for a change; ok is false for changes that have no event in Docker. A removed object has
// no time of its removal, so its event gets that of the commit.
func eventOf(c store.Change, committed time.Time) (m events.Message, ok bool) {
	m.Scope = scopeSwarm
	newest := c.New
	var at time.Time
	switch {
	case c.Old == nil:
		m.Action, at = events.ActionCreate, c.New.ObjectMeta().CreatedAt
	case c.New == nil:
		m.Action, at, newest = events.ActionRemove, committed, c.Old
	default:
		m.Action, at = events.ActionUpdate, c.New.ObjectMeta().UpdatedAt
	}
	m.Time, m.TimeNano = at.Unix(), at.UnixNano()
	m.Actor.ID = newest.ObjectID()
	if t, ok := c.New.(*api.Task); ok && t.Move.Replaces != "" {
		old, _ := c.Old.(*api.Task)
		return moveEvent(m, old, t)
	}
	if m.Type = newest.ObjectKind().Info().Event; m.Type == "" {
		return m, false
	}
	m.Actor.Attributes = attributes{"name": newest.ObjectName()}
	switch o := newest.(type) {
	case *api.Service:
		old, _ := c.Old.(*api.Service)
		m.Actor.Attributes = serviceAttributes(old, o)
	case *api.Node:
		old, _ := c.Old.(*api.Node)
		if old != nil && o.DiskCounter > old.DiskCounter && o.UpdatedAt.Equal(old.UpdatedAt) { // nothing else changed
			return m, false
		}
		m.Actor.Attributes = nodeAttributes(old, o)
	case *api.Network:
		if o.Predefined { // the nodes had it before, only its entry is new
			return m, false
		}
		if old, existed := c.Old.(*api.Network); existed {
			a := attributes(m.Actor.Attributes)
			a.changedKeys("labels", old.Spec.Labels, o.Spec.Labels)
			a.changedFields(&old.Spec, &o.Spec)
		}
	case api.FileObject:
		old, _ := c.Old.(api.FileObject)
		return fileEvent(m, old, o, c.New == nil)
	}
	return m, m.Type != ""
}

// moveEvent returns an update of the task's service if a task that takes the place of one on another node begins to
// run.
func moveEvent(m events.Message, old, t *api.Task) (_ events.Message, ok bool) {
	m.Type, m.Actor.ID = events.ServiceEventType, t.ServiceID
	m.Actor.Attributes = attributes{
		"name": t.ServiceName, "task.old": t.Move.Replaces, "task.new": t.ID, "reason": "moved: " + t.Move.Reason,
	}
	return m, old != nil && old.StartedAt.IsZero() && !t.StartedAt.IsZero()
}

type attributes map[string]string

// changed adds a value that differs. If there was no value before, it adds only the new one.
func (a attributes) changed(key, old, now string) {
	if old == now {
		return
	}
	if old != "" {
		a[key+".old"] = old
	}
	a[key+".new"] = now
}

func serviceAttributes(old, s *api.Service) attributes {
	a := attributes{"name": s.Spec.Name}
	if old == nil || old == s {
		return a
	}
	a.changed("image", imageOf(old), imageOf(s))
	if imageOf(old) == imageOf(s) { // the tag may be pinned to another digest
		a.changed("image", old.PinnedImage(), s.PinnedImage())
	}
	a.changed("replicas", replicasOf(old), replicasOf(s))
	if was, is := old.Scaled, s.Scaled; was != nil && is != nil {
		if is.Reason != "" && !is.At.Equal(was.At) {
			a["reason"] = is.Reason
		}
		a.changed("problem", was.Problem, is.Problem)
	}
	if s.UpdateStatus != nil {
		a.changed("updatestate", updateState(old), updateState(s))
		a.changedUpdate(old.UpdateStatus, s.UpdateStatus)
	}
	if old.SpecVersion != s.SpecVersion {
		a.changedService(&old.Spec, &s.Spec)
	}
	if was, is := old.JobStatus, s.JobStatus; was != nil && is != nil && was.JobIteration != is.JobIteration {
		a["run"] = "started"
	}
	if s.Stopped && !old.Stopped {
		a["state"] = "stopped"
	} else if old.Stopped && !s.Stopped || old.Starts != s.Starts {
		a["state"] = "started"
	}
	if old.RegistryAuth != s.RegistryAuth {
		a["registryauth"] = "changed"
	}
	return a
}

// changedUpdate marks the start of a rollback, and adds the reason for a rollback or a pause. old may be nil.
func (a attributes) changedUpdate(old, now *swarm.UpdateStatus) {
	restarted := old == nil || old.StartedAt == nil || now.StartedAt == nil || !old.StartedAt.Equal(*now.StartedAt)
	switch now.State {
	case swarm.UpdateStateRollbackStarted:
		if restarted {
			a["rollback"], a["message"] = "true", eventText(now.Message, eventTextLengthMax)
		}
	case swarm.UpdateStatePaused, swarm.UpdateStateRollbackPaused:
		if old == nil || old.State != now.State {
			a["message"] = eventText(now.Message, eventTextLengthMax)
		}
	}
}

func imageOf(s *api.Service) string {
	if c := s.Spec.TaskTemplate.ContainerSpec; c != nil {
		return c.Image
	}
	return ""
}

func replicasOf(s *api.Service) string {
	if s.Spec.Mode.Replicated != nil {
		return strconv.FormatUint(s.Replicas(), 10)
	}
	return ""
}

func updateState(s *api.Service) string {
	if s.UpdateStatus != nil {
		return string(s.UpdateStatus.State)
	}
	return ""
}

func nodeAttributes(old, n *api.Node) attributes {
	a := attributes{"name": nodeName(n)}
	if old == nil || old == n {
		return a
	}
	a.changed("availability", string(old.Spec.Availability), string(n.Spec.Availability))
	a.changed("role", string(old.Spec.Role), string(n.Spec.Role))
	a.changed("state", string(old.Status.State), string(n.Status.State))
	a.changed("busy", strconv.FormatBool(old.Busy), strconv.FormatBool(n.Busy))
	if was, is := old.ManagerStatus, n.ManagerStatus; was != nil && is != nil {
		a.changed("leader", strconv.FormatBool(was.Leader), strconv.FormatBool(is.Leader))
		a.changed("reachability", string(was.Reachability), string(is.Reachability))
	}
	if old.SpecVersion != n.SpecVersion {
		a.changedKeys("labels", old.Spec.Labels, n.Spec.Labels)
		a.changedFields(&old.Spec, &n.Spec)
	}
	return a
}

func nodeName(n *api.Node) string {
	if n.Spec.Name != "" {
		return n.Spec.Name
	}
	return n.Description.Hostname
}
