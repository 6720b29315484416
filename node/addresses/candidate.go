// Package addresses decides for which floating addresses this node is a candidate, and whether it is healthy enough to
// hold them. It passes the result to the VRRP process, and reports the node's roles. It never assigns an address.
package addresses

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"shoal/control/api"
	"shoal/overlay/floating"
)

// Elections runs the elections. vrrp.Client implements it and documents the methods.
type Elections interface {
	Apply([]floating.Config) error
	Status() ([]floating.Status, error)
}

// Cluster provides what the node knows about its cluster.
type Cluster interface {
	// Addresses returns the floating addresses, sorted by ID.
	Addresses() []*api.Address
	// Node describes the node. Its Self is nil if the managers have removed the node.
	Node() Node
	// RequestReport makes the node send a report to the managers soon.
	RequestReport()
}

// isolationDelay is how long a node must reach no other node before it is degraded. If only the daemons of the other
// nodes have stopped, their VRRP processes are degraded by then, and the address stays.
const isolationDelay = floating.BackupTimeout + 2*time.Second

// Candidate is this node's part in all elections. It implements netsync.Floating.
type Candidate struct {
	Cluster
	elections Elections
	// isolated is the time since which the node is isolated, or zero. Only Apply uses it.
	isolated time.Time
	// planned is the result of Plan, and reported is the same with the last results of the elections.
	planned, reported atomic.Pointer[[]api.AddressStatus]
}

// New returns a Candidate. It changes no election before Apply.
func New(cluster Cluster, elections Elections) *Candidate {
	c := &Candidate{Cluster: cluster, elections: elections}
	c.planned.Store(new([]api.AddressStatus))
	c.reported.Store(new([]api.AddressStatus))
	return c
}

// Apply takes part in the elections for the addresses, and leaves all others. The caller repeats it every few seconds,
// which tells the VRRP process that the daemon runs.
func (c *Candidate) Apply(addresses []*api.Address, meshErr error) error {
	var elections []floating.Config
	var planned []api.AddressStatus
	var node Node
	if len(addresses) > 0 {
		node = c.Node()
	}
	if node.Self != nil {
		if !node.Isolated {
			c.isolated = time.Time{}
		} else if c.isolated.IsZero() {
			c.isolated = time.Now()
		}
		node.Isolated = node.Isolated && time.Since(c.isolated) >= isolationDelay
		elections, planned = Plan(addresses, node, meshErr)
	}
	c.planned.Store(&planned)
	err := c.elections.Apply(elections)
	if err == nil {
		_, err = c.Status()
	}
	if err != nil {
		return fmt.Errorf("update the floating addresses: %w", err)
	}
	return nil
}

// Status queries the VRRP process, and returns the node's current role for each address.
func (c *Candidate) Status() ([]api.AddressStatus, error) {
	results, err := c.elections.Status()
	if err != nil {
		return nil, err
	}
	report := withResults(*c.planned.Load(), results)
	if !slices.Equal(*c.reported.Swap(&report), report) {
		c.RequestReport()
	}
	return report, nil
}

// Report returns the last result of Status. It never waits for the VRRP process.
func (c *Candidate) Report() []api.AddressStatus { return *c.reported.Load() }
