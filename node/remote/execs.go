package remote

import "sync"

// execsMax bounds the exec instances that an Execs remembers. The oldest are forgotten first.
const execsMax = 4096

// Execs remembers one text about each exec instance, since the requests after its creation have only its id. The zero
// value is ready for use, from many goroutines.
type Execs struct {
	mu    sync.Mutex
	texts map[string]string // by the instance's id
	order []string          // from the oldest on
}

// Add remembers the text about a new instance.
func (e *Execs) Add(id, text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.texts == nil {
		e.texts = map[string]string{}
	}
	if len(e.order) == execsMax {
		delete(e.texts, e.order[0])
		e.order = e.order[1:]
	}
	e.texts[id] = text
	e.order = append(e.order, id)
}

// Get returns the text about an instance, "" for an unknown one.
func (e *Execs) Get(id string) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.texts[id]
}
