// Package server implements the DNS server for tasks. Each task has a listener in its own network namespace. All
// listeners share one zone, and each listener resolves the names on its task's networks. Other queries are forwarded to
// upstream servers, with a concurrency limit and a timeout.
//
// The caller opens the listening sockets. The package never reads the cluster state.
package server

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"shoal/dns/zone"
)

// Limits of the server.
const (
	// TTL is the lifetime of every answer from the zone, in seconds. A client may use an address for that long after
	// the task has moved, and a stopping task waits that long for such clients.
	TTL = 2
	// AnswerLifetime is the time after an answer in which a client may still use its addresses: the TTL, and the travel
	// times of the answer and of the client's packets to the task.
	AnswerLifetime = TTL*time.Second + 250*time.Millisecond
	// maxForwards is the number of questions that may wait for other servers at once. maxForwardsPerTask is the limit
	// for one task, so that no task uses up the slots that all share.
	maxForwards        = 1024
	maxForwardsPerTask = 256
	// queryTimeout bounds one question to one other server.
	queryTimeout = 2 * time.Second
	// serverBackoff is the time for which a server that did not answer is tried last.
	serverBackoff = 10 * time.Second
	// maxConnections is the number of TCP connections that a task may hold, and idleTimeout the time for which one
	// may be silent (RFC 7766, 6.2.3).
	maxConnections = 64
	idleTimeout    = 10 * time.Second
)

// Task specifies how the questions of one task are answered.
type Task struct {
	// Networks are the ids of the task's networks, in order.
	Networks []string
	// Service is the name of the task's service, "" if it has none. Its tasks find each other before they are ready.
	Service string `json:",omitempty"`
	// Servers get the questions that the zone cannot answer, sent from the task's own namespace. If there are none,
	// the machine's servers get these questions from the machine's namespace.
	Servers []netip.AddrPort `json:",omitempty"`
	// NoMachineServers keeps the task's questions from the machine's servers: without Servers, those that the zone
	// cannot answer fail.
	NoMachineServers bool `json:"Inside,omitempty"`
	// DomainNeeded stops the forwarding of address questions about names of a single label. They get an empty answer,
	// so that the task's resolver tries its search list (ndots of 1 or more).
	DomainNeeded bool `json:"Whole,omitempty"`
	// Filter is nil if the task may resolve all external names.
	Filter Filter `json:"-"`
}

// client returns the task as the zone knows it.
func (t *Task) client() zone.Client { return zone.Client{Networks: t.Networks, Service: t.Service} }

// Dial opens a socket to another server.
type Dial func(ctx context.Context, network, addr string) (net.Conn, error)

// Server answers for all tasks of a node.
type Server struct {
	zone             atomic.Pointer[zone.Zone]
	machineUpstreams atomic.Pointer[upstreams]
	slots            chan struct{}
	logger           *slog.Logger
	stats            stats
}

// New returns a Server with an empty zone and no servers to forward to.
func New(logger *slog.Logger) *Server {
	s := &Server{slots: make(chan struct{}, maxForwards), logger: logger}
	s.SetZone(zone.Build(zone.Model{}))
	s.SetUpstreams(nil)
	return s
}

// SetZone replaces the zone. Questions that are being answered still use the old one.
func (s *Server) SetZone(z *zone.Zone) { s.zone.Store(z) }

// Zone returns the current zone.
func (s *Server) Zone() *zone.Zone { return s.zone.Load() }

// SetUpstreams sets the machine's name servers, in the order to try. They are asked from the process's own network
// namespace.
func (s *Server) SetUpstreams(addrs []netip.AddrPort) {
	s.machineUpstreams.Store(newUpstreams(addrs, new(net.Dialer).DialContext))
}
