package store

import (
	"time"

	"shoal/control/api"
)

// Upgrade describes a commit that raised the managers' protocol version.
type Upgrade struct {
	At time.Time
	// Before is the last state that the previous release can read.
	Before *View
}

// TakeUpgrade returns the latest upgrade since the previous call, or nil. The store records it because a subscriber
// could start too late or fall behind. A replay of the log records the same upgrade again.
func (s *Store) TakeUpgrade() *Upgrade { return s.upgrade.Swap(nil) }

// recordUpgrade must be called before the changes are published.
func (s *Store) recordUpgrade(now time.Time, changes []Change) {
	for _, change := range changes {
		old, existed := change.Old.(*api.Cluster)
		next, exists := change.New.(*api.Cluster)
		if existed && exists && next.AgreedVersion().Managers > old.AgreedVersion().Managers {
			s.upgrade.Store(&Upgrade{At: now, Before: s.View()})
		}
	}
}
