package resolver

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"shoal/dns/server"
	"shoal/dns/zone"
	"shoal/node/sidecar"
)

// protocol is the version of the messages between daemon and process. Hello, sockets, table and quit must stay the
// same in all versions, because a newer daemon uses them to take over.
const protocol = 1

// Operations that the daemon requests, besides those of package sidecar.
const (
	opServe   = "serve"   // answer a task's questions; a new task comes with its two sockets
	opDrop    = "drop"    // close a task's sockets
	opSockets = "sockets" // return copies of a task's two sockets
	opTable   = "table"   // return the names, in several replies
	opNames   = "names"   // a part of a change, applied with the last part
	opCount   = "count"   // return the counters
	opLookups = "lookups" // return a restricted task's denied names, and the names of addresses
)

// request is a message of the daemon.
type request struct {
	Op      string
	Task    *Task         `json:",omitempty"` // serve
	ID      string        `json:",omitempty"` // drop, sockets, lookups
	Machine string        `json:",omitempty"` // hello: path of the host's resolv.conf
	Changes []zone.Change `json:",omitempty"` // names
	More    bool          `json:",omitempty"` // names: further parts follow
	From    int           `json:",omitempty"` // table: index of the first network to return
	Addrs   []netip.Addr  `json:",omitempty"` // lookups
}

// Task describes a task to the name server.
type Task struct {
	ID string
	// Namespace is the path of the task's network namespace.
	Namespace string
	server.Task
	// Policy is nil if the task may resolve all names.
	Policy *Policy `json:",omitempty"`
	// Outbound is nil if the task has no outbound gateway.
	Outbound *Outbound `json:",omitempty"`
}

// Outbound describes how the host forwards the queries of a task with a Policy through the task's outbound gateway.
type Outbound struct {
	// Sources contains the host's source address for each IP family that the gateway serves.
	Sources []netip.Addr
}

// dial connects from the host's namespace. o may be nil.
func (o *Outbound) dial(ctx context.Context, network string, to netip.AddrPort) (net.Conn, error) {
	var d net.Dialer
	if o == nil {
		return d.DialContext(ctx, network, to.String())
	}
	i := slices.IndexFunc(o.Sources, func(a netip.Addr) bool { return a.Is4() == to.Addr().Unmap().Is4() })
	if i < 0 {
		return nil, fmt.Errorf("the outbound gateway cannot reach %s", to)
	}
	from := netip.AddrPortFrom(o.Sources[i], 0)
	if d.LocalAddr = net.UDPAddrFromAddrPort(from); network == "tcp" {
		d.LocalAddr = net.TCPAddrFromAddrPort(from)
	}
	return d.DialContext(ctx, network, to.String())
}

// reply is the process's answer to a request.
type reply struct {
	Error string `json:",omitempty"`
	sidecar.Hello
	Tasks    []Task         `json:",omitempty"` // hello
	Networks []zone.Network `json:",omitempty"` // table
	More     bool           `json:",omitempty"` // table: further parts follow
	Counts   *Counts        `json:",omitempty"` // count
	Lookups  Lookups        `json:",omitzero"`  // lookups
}

// Counts has the process's counters since its start, and its current numbers of tasks and names.
type Counts struct {
	server.Counts
	Tasks, Names int
}

// socketsOfTask is the number of a task's descriptors: UDP and TCP, in this order.
const socketsOfTask = 2
