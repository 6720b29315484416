package netsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netpolicy"
	"shoal/internal/wait"
	"shoal/node/denials"
	"shoal/overlay/endpoint"
)

const (
	// collectInterval is the time between two readings of the connections that the kernel has recorded.
	collectInterval = 10 * time.Second
	// saveInterval limits the writes of the log's cache file, which a port scan would change continuously.
	saveInterval = time.Minute
	// maxDeparted limits the remembered addresses of tasks that ended since the last collection.
	maxDeparted = 1 << 16
)

// overlayAddr is an address on an overlay network.
type overlayAddr struct {
	networkID string
	addr      netip.Addr
}

// denialLog collects the connections that the policy denies.
type denialLog struct {
	*denials.Log
	// collecting is held while the kernel's records are read and deleted.
	collecting sync.Mutex

	mu sync.Mutex
	// departed contains the last owners of addresses, because a short job can end before its connections are collected.
	departed map[overlayAddr]*endpoint.Record
}

func addOwner(owners map[overlayAddr]*endpoint.Record, r *endpoint.Record) {
	for _, a := range r.Value.Attachments {
		for _, addr := range a.Addrs {
			owners[overlayAddr{a.NetworkID, addr}] = r
		}
	}
}

func (l *denialLog) noteDeparted(changes []endpoint.Change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range changes {
		if c.Before != nil && len(l.departed) < maxDeparted {
			addOwner(l.departed, c.Before)
		}
	}
}

// Denials collects the newest denied connections, and returns the log. With an error, the log can lack some of them.
func (s *Syncer) Denials(ctx context.Context) ([]denials.Service, error) {
	err := s.collect(ctx, s.Desired().Policies)
	return s.denials.Services(), err
}

// LoggedDenials returns the log as of the last collection.
func (s *Syncer) LoggedDenials() []denials.Service { return s.denials.Services() }

// collectDenials collects and saves the denied connections until ctx ends.
func (s *Syncer) collectDenials(ctx context.Context) {
	saved := time.Now()
	for running := true; running; {
		if running = wait.Tick(ctx, collectInterval) == nil; running {
			s.denials.mu.Lock()
			old := maps.Clone(s.denials.departed)
			s.denials.mu.Unlock()
			if err := s.collect(ctx, s.Desired().Policies); err != nil && ctx.Err() == nil {
				s.cfg.Logger.Warn("failed to collect denied connections, retrying", "error", err)
			}
			s.denials.mu.Lock()
			maps.DeleteFunc(s.denials.departed, func(at overlayAddr, r *endpoint.Record) bool { return old[at] == r })
			s.denials.mu.Unlock()
		}
		if now := time.Now(); !running || now.Sub(saved) >= saveInterval {
			saved = now
			if err := s.denials.Save(now); err != nil {
				s.cfg.Logger.Warn("failed to save denied connections", "error", err)
			}
		}
	}
}

// collect moves the recorded connections of the tasks from the kernel to the log.
func (s *Syncer) collect(ctx context.Context, tasks []netpolicy.Task) error {
	if s.cfg.Policies == nil || len(tasks) == 0 {
		return nil
	}
	s.denials.collecting.Lock()
	defer s.denials.collecting.Unlock()
	found := make([][]netpolicy.Denial, len(tasks))
	var group errgroup.Group
	group.SetLimit(policiesMax)
	for i, task := range tasks {
		group.Go(func() (err error) {
			found[i], err = s.cfg.Policies.Collect(task)
			if err == nil || errors.Is(err, unix.ENOENT) { // a step is adding or removing the task's rules
				return nil
			}
			return fmt.Errorf("read the denied connections of task %s: %w", task.ID, err)
		})
	}
	err := group.Wait()
	return errors.Join(err, s.record(ctx, tasks, slices.Concat(found...)))
}

// record identifies the peers of denied connections, and adds the connections and the denied DNS queries to the log.
func (s *Syncer) record(ctx context.Context, tasks []netpolicy.Task, found []netpolicy.Denial) (err error) {
	byTask, now := map[string][]netpolicy.Denial{}, time.Now()
	for _, d := range found {
		byTask[d.TaskID] = append(byTask[d.TaskID], d)
	}
	owners := sync.OnceValue(s.addressOwners)
	for _, task := range tasks {
		s.mu.Lock()
		l := s.locals[task.ID]
		s.mu.Unlock()
		if l == nil {
			continue
		}
		entries, egressErr := s.egressEntries(ctx, task, byTask[task.ID])
		for _, d := range byTask[task.ID] {
			if !d.Egress {
				entries = append(entries, inboundEntry(d, owners()[overlayAddr{d.NetworkID, d.Peer}]))
			}
		}
		watched := task.Egress != nil && task.Egress.Watch ||
			slices.ContainsFunc(task.Inbound, func(f netpolicy.Filter) bool { return f.Watch })
		s.denials.Add(l.Task.ServiceID, l.Task.ServiceName, watched, entries, now)
		err = errors.Join(err, egressErr)
	}
	return err
}

func (s *Syncer) addressOwners() map[overlayAddr]*endpoint.Record {
	s.denials.mu.Lock()
	owners := maps.Clone(s.denials.departed)
	s.denials.mu.Unlock()
	for _, r := range s.cfg.Source.View().Records() {
		addOwner(owners, r)
	}
	return owners
}

func entryOf(d netpolicy.Denial, kind denials.PeerKind, peer string) denials.Entry {
	protocol := cmp.Or(string(lb.ProtocolOf(d.Protocol)), strconv.Itoa(int(d.Protocol)))
	if d.Protocol == unix.IPPROTO_ICMP || d.Protocol == unix.IPPROTO_ICMPV6 {
		protocol = "icmp"
	}
	return denials.Entry{Count: d.Count, Key: denials.Key{Egress: d.Egress, Watch: d.Watch, NetworkID: d.NetworkID,
		PeerKind: kind, Peer: peer, Protocol: protocol, Port: d.Port}}
}

func inboundEntry(d netpolicy.Denial, owner *endpoint.Record) denials.Entry {
	switch {
	case owner == nil || owner.Key == endpoint.NodeKey:
		return entryOf(d, denials.PeerAddress, d.Peer.String())
	case owner.Value.ServiceID == "":
		return entryOf(d, denials.PeerContainer, owner.Value.TaskName)
	}
	return entryOf(d, denials.PeerService, owner.Value.ServiceName)
}

// egressEntries returns an entry for each name of each destination, or for the address if it has no known name.
func (s *Syncer) egressEntries(ctx context.Context, task netpolicy.Task, found []netpolicy.Denial) (
	out []denials.Entry, err error,
) {
	if task.Egress == nil {
		return nil, nil
	}
	found = slices.DeleteFunc(slices.Clone(found), func(d netpolicy.Denial) bool { return !d.Egress })
	var addrs []netip.Addr
	for _, d := range found {
		addrs = append(addrs, d.Peer)
	}
	lookups, err := s.cfg.Names.Lookups(ctx, task.ID, addrs)
	for _, d := range found {
		for _, name := range lookups.Names[d.Peer] {
			out = append(out, entryOf(d, denials.PeerName, name))
		}
		if len(lookups.Names[d.Peer]) == 0 {
			out = append(out, entryOf(d, denials.PeerAddress, d.Peer.String()))
		}
	}
	for _, d := range lookups.Denied {
		out = append(out, denials.Entry{Count: d.Count,
			Key: denials.Key{Egress: true, Watch: d.Watch, PeerKind: denials.PeerQuery, Peer: d.Name}})
	}
	return out, err
}
