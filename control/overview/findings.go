package overview

import (
	"time"

	"shoal/control/orchestrate"
)

// Findings are the problems of one service or node, and what besides a change of it or its tasks may alter them.
type Findings struct {
	Problems []Problem
	// Wake is when time alone may alter them; zero for never.
	Wake time.Time
	// ReadsNodes is set if they depend on nodes that have no task of the service.
	ReadsNodes bool
	// Awaits has the names of the services that they depend on.
	Awaits []string

	now time.Time
}

// passed reports whether the time has come. If not, it asks for another look then.
func (f *Findings) passed(t time.Time) bool {
	if f.now.Before(t) {
		f.Wake = orchestrate.Earlier(f.Wake, t)
		return false
	}
	return true
}
