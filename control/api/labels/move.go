package labels

import (
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Labels that tell how running tasks go from one node to another.
const (
	// Move on a service is start-first or stop-first: whether a task that leaves a drained node runs until its
	// successor does. See Service.StartsFirst for the default.
	Move = "shoal.move"
	// Rebalance with the value "off" keeps the tasks of a service from moving to nodes that come back or join.
	// On a node it keeps all tasks from moving there for that reason.
	Rebalance = "shoal.rebalance"
	// Drain with the value DrainNow on a drained node stops its tasks without waiting for their successors.
	Drain = "shoal.drain"
)

// DrainNow is the only value of Drain.
const DrainNow = "now"

// Rebalances reports whether the labels of a service or a node allow rebalancing.
func Rebalances(labels map[string]string) bool {
	return strings.TrimSpace(labels[Rebalance]) != Off
}

// CheckMove returns an error for an invalid value of Move.
func CheckMove(value string) error {
	if o := swarm.UpdateOrder(value); o != swarm.UpdateOrderStartFirst && o != swarm.UpdateOrderStopFirst {
		return fmt.Errorf("unknown order %q: choose start-first or stop-first", value)
	}
	return nil
}

func checkDrain(value string) error {
	if value != DrainNow {
		return fmt.Errorf("%q: say %s, or leave the label out", value, DrainNow)
	}
	return nil
}

// FailoverDelay on a service sets how long its tasks wait for a node that is down before they are replaced on
// another node. See Service.FailoverDelay for the default.
const FailoverDelay = "shoal.failover.delay"

// maxFailoverDelay is below the 24 hours after which the tasks of a node that is down are marked as orphaned.
const maxFailoverDelay = 12 * time.Hour

// ParseFailoverDelay parses the value of FailoverDelay.
func ParseFailoverDelay(value string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(value), 0, maxFailoverDelay)
}

// labelOff is the value of Remote and Rebalance that forbids.
const Off = "off"
