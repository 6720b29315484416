package labels

import (
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Labels that tell how running tasks go from one node to another.
const (
	// Move selects whether a replacement task starts before the old task stops when a task moves to another node.
	// Global services, jobs and services with the restart condition `none` reject `start-first`.
	// Values: `start-first`, `stop-first`
	// Default: `stop-first` if tasks use a writable volume or bind mount, a cluster volume, a host-mode port or the
	// host network, otherwise `start-first`
	Move = "shoal.move"
	// Rebalance controls whether tasks move to nodes that join or return. `off` on a service keeps its tasks in place.
	// `off` on a node stops tasks from being rebalanced to that node.
	// Values: `on`, `off`
	// Default: `on`
	Rebalance = "shoal.rebalance"
	// Drain stops the tasks of a drained node immediately, without waiting for their replacements. `netctl node drain
	// --now` sets this label, and Shoal removes it when the node is no longer drained.
	// Values: `now`
	// Default: the drain waits for replacement tasks
	Drain = "shoal.drain"
)

// DrainNow is the only value of Drain.
const DrainNow = "now"

// Rebalances reports whether the labels of a service or a node allow rebalancing.
func Rebalances(labels map[string]string) bool {
	return Value(labels, Rebalance) != Off
}

// CheckMove returns an error for an invalid value of Move.
func CheckMove(value string) error {
	if o := swarm.UpdateOrder(value); o != swarm.UpdateOrderStartFirst && o != swarm.UpdateOrderStopFirst {
		return fmt.Errorf("invalid value %q: use start-first or stop-first", value)
	}
	return nil
}

func checkDrain(value string) error {
	if value != DrainNow {
		return fmt.Errorf("invalid value %q: use %s, or remove the label", value, DrainNow)
	}
	return nil
}

// FailoverDelay sets how long tasks wait for a node that is down before they are replaced on another node. Global
// services and global jobs reject this label.
// Values: `0s` to `12h`
// Default: `1m` with a writable local volume, `15s` with another writable mount, a cluster volume or an image that
// declares a volume, otherwise `0s`
const FailoverDelay = "shoal.failover.delay"

// maxFailoverDelay is below the 24 hours after which the tasks of a node that is down are marked as orphaned.
const maxFailoverDelay = 12 * time.Hour

// ParseFailoverDelay parses the value of FailoverDelay.
func ParseFailoverDelay(value string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(value), 0, maxFailoverDelay)
}

// Off is the value of Remote and Rebalance that forbids.
const Off = "off"
