// Package vrrp runs the elections for floating addresses in a separate process, so that the daemon can stop, crash or
// be upgraded without a failover. [Main] is that process, and [Client] is the daemon's side. Package floating makes all
// decisions. This package selects the interface, moves the frames and assigns the addresses. It never changes an
// address that it has not assigned.
//
// The same process guards the addresses of tasks on macvlan and ipvlan networks. See [plan.Claim].
//
// Shoal recognizes a floating address on an interface by its /32 or /128 prefix and its lifetime of at most three
// seconds. It never uses such an address as an address of the node, and the renewals of the lifetime cause no
// reconciliation.
package vrrp

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"shoal/node/plan"
	"shoal/node/sidecar"
	"shoal/overlay/floating"
)

// Command is the subcommand of shoald that runs Main. Its argument is the directory.
const Command = "vrrp"

// protocol is the version of the messages between daemon and process. The reply to hello and the abandon request must
// stay the same in all versions, because a newer daemon uses them to take over.
const protocol = 1

// Operations that the daemon requests, besides those of package sidecar. Every reply has the statuses.
const (
	opApply   = "apply"   // take part in exactly these elections
	opStatus  = "status"  // change nothing
	opAbandon = "abandon" // forget the elections that another process now holds, and leave their addresses assigned
)

// heartbeatInterval is the shortest time after which Apply repeats an unchanged request.
const heartbeatInterval = time.Second

type request struct {
	Op        string
	Elections []floating.Config `json:",omitempty"` // apply
	Claims    []plan.Claim      `json:",omitempty"` // apply
	Contact   time.Duration     `json:",omitempty"` // apply
	// Statuses are those of the previous process for apply, and those of the next process for abandon.
	Statuses []floating.Status `json:",omitempty"`
}

type reply struct {
	sidecar.Hello
	Error    string             `json:",omitempty"`
	Statuses []floating.Status  `json:",omitempty"`
	Claims   []plan.ClaimStatus `json:",omitempty"`
}

// Config configures a Client. Every field is required except Start.
type Config struct {
	// Dir is the directory of the processes' sockets. Nothing else may use it.
	Dir string
	// Program is the path of the executable. It is started with Command and Dir as arguments.
	Program string
	// Start calls its argument, which starts the process. It can select a network namespace.
	Start  func(start func() error) error
	Logger *slog.Logger
}

// Client controls the node's VRRP process. Its methods are safe for concurrent use.
type Client struct {
	cfg Config

	// calls serializes the methods, and guards the next fields.
	calls   sync.Mutex
	process *sidecar.Supervisor // nil while there are no elections
	stopped bool                // no process runs
	closed  bool

	// mu is the Supervisor's lock.
	mu            sync.Mutex
	elections     []floating.Config
	applied       time.Time
	statuses      []floating.Status
	claims        []plan.Claim
	contactUntil  time.Time
	claimStatuses []plan.ClaimStatus
	previous      []*sidecar.Process // during a handover
}

// New returns a Client. It starts no process before Apply.
func New(cfg Config) *Client { return &Client{cfg: cfg} }

// SetClaims sets the claims that the next Apply sends. contact is when a majority of the managers last responded.
func (c *Client) SetClaims(claims []plan.Claim, contact time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.contactUntil = contact.Add(floating.ContactTimeout)
	if len(claims)+len(c.claims) > 0 {
		c.claims, c.applied = claims, time.Time{}
	}
}

// applyRequest requires c.mu.
func (c *Client) applyRequest() request {
	return request{Op: opApply, Elections: c.elections, Claims: c.claims, Contact: max(time.Until(c.contactUntil), 0)}
}

// ClaimStatuses returns the state of each claim whose interface exists.
func (c *Client) ClaimStatuses() ([]plan.ClaimStatus, error) {
	if _, err := c.Status(); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.claimStatuses, nil
}

// Apply makes the process take part in exactly these elections. Without elections and claims, it releases all addresses
// and stops the process. Without further calls, a backup is degraded after a few seconds, and a holder after a minute.
func (c *Client) Apply(elections []floating.Config) error {
	c.calls.Lock()
	defer c.calls.Unlock()
	if c.closed {
		return errors.New("the connection to the VRRP process is closed")
	}
	c.mu.Lock()
	idle := len(elections)+len(c.claims) == 0
	c.mu.Unlock()
	if idle && c.stopped {
		return nil
	}
	if c.process == nil {
		c.process = sidecar.New(sidecar.Config{
			Dir: c.cfg.Dir, Program: c.cfg.Program, Command: Command, Start: c.cfg.Start, Protocol: protocol,
			Hello: request{Op: sidecar.OpHello}, ReleaseTimeout: releaseTimeout, Handover: (*handover)(c), Lock: &c.mu,
			Logger: c.cfg.Logger,
		})
	}
	if idle {
		err := c.process.Quit()
		c.process, c.stopped, c.statuses = nil, err == nil, nil
		return err
	}
	c.stopped = false
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.process.Current() == nil {
		if err := os.MkdirAll(c.cfg.Dir, 0o700); err != nil {
			return fmt.Errorf("create the directory of the VRRP process: %w", err)
		}
	} else if time.Since(c.applied) < heartbeatInterval && reflect.DeepEqual(elections, c.elections) {
		return nil
	}
	c.elections, c.applied = slices.Clone(elections), time.Time{}
	if err := c.call(c.applyRequest()); err != nil {
		return err
	}
	c.applied = time.Now()
	return nil
}

// Status returns the node's role in each election. It is empty if no process runs.
func (c *Client) Status() ([]floating.Status, error) {
	c.calls.Lock()
	defer c.calls.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.process == nil || c.process.Current() == nil {
		return nil, nil
	}
	if err := c.call(request{Op: opStatus}); err != nil {
		return nil, err
	}
	return slices.Clone(c.statuses), nil
}

// Close disconnects from the process, which keeps running until the next daemon adopts it.
func (c *Client) Close() {
	c.calls.Lock()
	defer c.calls.Unlock()
	if c.process != nil {
		c.process.Close()
	}
	c.process, c.closed = nil, true
}

func (c *Client) call(r request) error {
	var out reply
	err := c.process.Call(r, &out)
	return c.record(r, out, err)
}

// record keeps the statuses of a successful reply.
func (c *Client) record(r request, out reply, err error) error {
	if err == nil && out.Error != "" {
		err = errors.New(out.Error)
	}
	if err != nil {
		return fmt.Errorf("%q request to the VRRP process: %w", r.Op, err)
	}
	c.statuses, c.claimStatuses = out.Statuses, out.Claims
	return nil
}

// handover implements sidecar.Handover. A new process learns from the kernel which addresses the node holds, so it
// continues in the same way after an upgrade and after a crash.
type handover Client

// ReadState implements sidecar.Handover.
func (h *handover) ReadState(p *sidecar.Process, obsolete bool) error {
	h.previous = append(h.previous, p)
	var hello reply
	err := json.Unmarshal(p.Greeting, &hello)
	if err == nil && !obsolete {
		h.statuses = hello.Statuses
	}
	return err
}

// SendState implements sidecar.Handover. The previous processes then quit, and release what they have not abandoned.
func (h *handover) SendState(p *sidecar.Process) error {
	previous := h.previous
	h.previous = nil
	var out reply
	r := (*Client)(h).applyRequest()
	r.Statuses = h.statuses
	_, err := p.Call(r, &out)
	if err := (*Client)(h).record(r, out, err); err != nil {
		return err
	}
	for _, old := range previous {
		if old == p {
			continue
		}
		if _, err := old.Call(request{Op: opAbandon, Statuses: h.statuses}, &reply{}); err != nil {
			h.cfg.Logger.Warn("failed to take the addresses from the previous VRRP process", "error", err)
		}
	}
	return nil
}
