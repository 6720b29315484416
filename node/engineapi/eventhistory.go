package engineapi

import (
	"slices"

	"github.com/moby/moby/api/types/events"

	"shoal/control/dockerapi/wire"
)

// eventClass is a part of the history that has its own quota. A crash loop causes many local events and task failures,
// which must not displace the changes that users made.
type eventClass int

const (
	localEvent eventClass = iota
	taskFailure
	userChange
	otherClusterEvent
	eventClasses
)

// pastEvents is how many events of each class the history keeps at least. The history is trimmed after the same number
// of new events.
const pastEvents = 1000

func classOf(m events.Message) eventClass {
	switch {
	case m.Scope == localScope:
		return localEvent
	case m.Type == wire.TaskEventType:
		return taskFailure
	case m.Actor.Attributes[wire.EventUser] != "":
		return userChange
	}
	return otherClusterEvent
}

// trimmed returns a new slice with the newest pastEvents of each class, in their original order.
func trimmed(all []events.Message) (kept []events.Message) {
	var count [eventClasses]int
	for _, m := range slices.Backward(all) {
		if class := classOf(m); count[class] < pastEvents {
			count[class]++
			kept = append(kept, m)
		}
	}
	slices.Reverse(kept)
	return kept
}
