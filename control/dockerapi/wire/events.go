package wire

import "github.com/moby/moby/api/types/events"

// TaskEventType is the type of the events about failed and rejected tasks. Docker has no such type, so a client
// receives these events only if its filter names the type.
const TaskEventType events.Type = "task"

// EventUser is the attribute of a cluster event that names the user who made the change.
const EventUser = "user"
