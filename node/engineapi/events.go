package engineapi

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/control/access"
	"shoal/control/dockerapi/wire"
)

// Events sends the events of the node, and on a manager those of the cluster, to all listeners. It keeps the newest
// for clients that ask for the past. A listener that reads too slowly loses events and does not delay the others.
type Events struct {
	mu sync.Mutex
	// past has the newest event last. Its elements are never overwritten, so Save reads them without the lock.
	past []events.Message
	// untrimmed counts the events that were added since past was trimmed.
	untrimmed int
	// listeners is true for the listeners that receive task failures.
	listeners map[chan events.Message]bool

	// record is nil if nothing is kept on disk. It lacks the newest unsaved events, of which unsavedSome tells.
	record      *eventRecord
	unsaved     int
	unsavedSome chan struct{}
	// newSince is the time after which events of the cluster are not in the record yet. A manager reads its log again
	// when it starts, and sends what that has once more.
	newSince int64
}

// localScope is the scope of events of the node. The others are the cluster's.
const localScope = "local"

// eventBuffer is how many events a listener may lag behind.
const eventBuffer = 256

// NewEvents returns Events without listeners.
func NewEvents() *Events {
	return &Events{listeners: map[chan events.Message]bool{}, unsavedSome: make(chan struct{}, 1)}
}

// listen returns the kept events since a time, none if that is zero, and the channel that gets every later event until
// stop is called. Task failures are included only if types, the values of the client's type filter, name them.
func (e *Events) listen(since time.Time, types ...string) (past []events.Message, _ <-chan events.Message, _ func()) {
	tasks := slices.Contains(types, string(wire.TaskEventType))
	ch := make(chan events.Message, eventBuffer)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.listeners[ch] = tasks
	if !since.IsZero() {
		for _, m := range e.past {
			if m.TimeNano >= since.UnixNano() && (tasks || m.Type != wire.TaskEventType) {
				past = append(past, m)
			}
		}
	}
	return past, ch, func() {
		e.mu.Lock()
		delete(e.listeners, ch)
		e.mu.Unlock()
	}
}

// Add sends an event that has happened. It never blocks. It drops the cluster's events that are known from before the
// start of the daemon.
func (e *Events) Add(m events.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.Scope != localScope && m.TimeNano < e.newSince {
		return
	}
	if e.untrimmed == pastEvents {
		e.past, e.untrimmed = trimmed(e.past), 0
	}
	e.untrimmed++
	e.past = append(e.past, m)
	e.unsaved++
	select {
	case e.unsavedSome <- struct{}{}:
	default:
	}
	for ch, tasks := range e.listeners {
		if !tasks && m.Type == wire.TaskEventType {
			continue
		}
		select {
		case ch <- m:
		default:
		}
	}
}

// Emit sends an event that happens now on this node.
func (e *Events) Emit(kind events.Type, action events.Action, id string, attributes map[string]string) {
	now := time.Now()
	e.Add(events.Message{
		Type: kind, Action: action, Actor: events.Actor{ID: id, Attributes: attributes},
		Scope: localScope, Time: now.Unix(), TimeNano: now.UnixNano(),
	})
}

// EmitContainer sends an event of a container.
func (e *Events) EmitContainer(action events.Action, id string, attributes map[string]string) {
	e.Emit(events.ContainerEventType, action, id, attributes)
}

// EmitNetwork sends an event of a network.
func (e *Events) EmitNetwork(action events.Action, id string, attributes map[string]string) {
	e.Emit(events.NetworkEventType, action, id, attributes)
}

// EmitVolume sends an event of a volume.
func (e *Events) EmitVolume(action events.Action, name string, attributes map[string]string) {
	e.Emit(events.VolumeEventType, action, name, attributes)
}

// EmitPlugin sends an event of a plugin.
func (e *Events) EmitPlugin(action events.Action, id string, attributes map[string]string) {
	e.Emit(events.PluginEventType, action, id, attributes)
}

// streamEvents sends the kept events since the time in ?since=, then new ones until the client disconnects or the time
// in ?until= is reached.
func (a *API) streamEvents(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, eventFilters...)
	if err != nil {
		return err
	}
	since, err := wire.Time(r, "since")
	if err != nil {
		return err
	}
	until, err := wire.Time(r, "until")
	if err != nil {
		return err
	}
	ctx := r.Context()
	if !until.IsZero() {
		var cancel func()
		ctx, cancel = context.WithDeadline(ctx, until)
		defer cancel()
	}
	past, news, stop := a.cfg.Events.listen(since, filters["type"]...)
	defer stop()
	stream, err := wire.NewJSONStream(w)
	if err != nil {
		return err
	}
	old := wire.VersionOf(r).Less(plainEvents)
	caller := access.CallerOf(ctx)
	wanted := func(m events.Message) bool { return caller.SeesEvent(m) && matches(filters, m) }
	for _, m := range past {
		if !until.IsZero() && m.TimeNano > until.UnixNano() || !wanted(m) {
			continue
		}
		if stream.Send(shownTo(m, old)) != nil {
			return nil // the client has gone
		}
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case m := <-news:
			if !wanted(m) {
				continue
			}
			if m.Action == events.ActionDie {
				a.followers.await(ctx, m.Actor.ID, time.Unix(0, m.TimeNano))
			}
			if stream.Send(shownTo(m, old)) != nil {
				return nil
			}
		}
	}
}

// plainEvents is the first API version whose events lack the fields of oldEvent.
var plainEvents = wire.Version{Major: 1, Minor: 52}

// oldEvent is an event with the fields that it had before actors came, which many programs still read.
type oldEvent struct {
	events.Message
	Status string `json:"status,omitempty"`
	ID     string `json:"id,omitempty"`
	From   string `json:"from,omitempty"`
}

func shownTo(m events.Message, old bool) any {
	if !old || m.Type != events.ContainerEventType && m.Type != events.ImageEventType {
		return m
	}
	return oldEvent{Message: m, Status: string(m.Action), ID: m.Actor.ID, From: m.Actor.Attributes["image"]}
}
