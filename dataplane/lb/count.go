package lb

import "errors"

// FlowCount counts the flows from one namespace that had the same destination and got the same server.
type FlowCount struct {
	Namespace string
	Flow
	// Open is the number of connected sockets.
	Open int
	// Total is the number of flows so far. A balancer may forget it, and then begins at 0 again.
	Total uint64
	// Failed is the number of TCP connections so far that were refused, or given up before they were established.
	Failed uint64
	// Sent counts what the client sent over TCP, and Received what it got. While a connection is being closed, they may
	// lack it.
	Sent, Received Traffic
}

// Traffic counts packets, and bytes with their IP headers.
type Traffic struct{ Packets, Bytes uint64 }

// FlowCounter is a Driver that counts flows itself, because connection tracking does not see them.
type FlowCounter interface {
	// FlowCounts returns the counts of all namespaces, in no order.
	FlowCounts() ([]FlowCount, error)
}

// FlowCounts returns what d counts, and nothing if connection tracking sees all that d balances.
func FlowCounts(d Driver) ([]FlowCount, error) {
	if c, ok := d.(FlowCounter); ok {
		return c.FlowCounts()
	}
	return nil, nil
}

// FlowCounts returns what the drivers count.
func (sel *Selector) FlowCounts() (out []FlowCount, err error) {
	for _, d := range sel.drivers {
		counts, failed := FlowCounts(d)
		out, err = append(out, counts...), errors.Join(err, failed)
	}
	return out, err
}
