package vrrp

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"shoal/node/sidecar"
	"shoal/overlay/floating"
)

const (
	// holderTimeout replaces floating.BackupTimeout on the holder, which waits for its daemon to restart.
	holderTimeout = time.Minute
	// releaseTimeout bounds the release of all addresses.
	releaseTimeout = floating.ReleaseTime + time.Second
	// maxLogLines bounds the log lines that wait for standard error. Further lines are dropped.
	maxLogLines = 256
)

type process struct {
	*host
	// wake is an eventfd that interrupts the loop's poll. linkEvents is a netlink socket.
	wake, linkEvents    int
	rescan, switchLinks chan struct{}
	// scanning orders the scans of the interfaces, which are too slow to run under mu.
	scanning sync.Mutex

	mu        sync.Mutex
	elections map[string]*election // by electionKey
	links     []hostLink
	applied   time.Time // zero before the first apply request
	retiring  bool
	// claims are by ID. The node counts as reaching the managers until contactUntil.
	claims       map[string]*claim
	contactUntil time.Time
}

type election struct {
	*floating.Election
	cfg      floating.Config
	released bool
	logged   floating.Status
}

// electionKey contains the fields that cannot change during an election.
func electionKey(cfg floating.Config) string { return fmt.Sprint(cfg.ID, cfg.VRID, cfg.Addrs) }

// logQueue is a writer that never blocks, so that a stuck journal cannot delay advertisements.
type logQueue chan string

func (q logQueue) Write(line []byte) (int, error) {
	select {
	case q <- string(line):
	default:
	}
	return len(line), nil
}

// Main runs the process. See sidecar.Main.
func Main(dir string) error {
	lines := make(logQueue, maxLogLines)
	go func() {
		for line := range lines {
			fmt.Fprint(os.Stderr, line)
		}
	}()
	logger := slog.New(slog.NewTextHandler(lines, nil)).With("process", Command)
	if err := prioritize(); err != nil {
		logger.Warn("failed to protect the VRRP process from CPU and memory pressure", "error", err)
	}
	p := &process{host: newHost(logger), rescan: make(chan struct{}, 1), elections: map[string]*election{},
		switchLinks: make(chan struct{}, 1)}
	var err error
	if p.wake, err = unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC); err != nil {
		return fmt.Errorf("create an eventfd: %w", err)
	}
	if p.linkEvents, err = subscribeLinks(); err != nil {
		return fmt.Errorf("subscribe to interface changes: %w", err)
	}
	go p.run()
	go p.switchInterfaces()
	go func() {
		for range p.rescan {
			p.scanParents()
			if err := p.scan(func(time.Time) {}); err != nil {
				logger.Warn("failed to read the network interfaces", "error", err)
			}
		}
	}()
	return sidecar.Main(dir, p, logger)
}

// Handle implements sidecar.Helper.
func (p *process) Handle(conn sidecar.Conn) (quit bool, err error) {
	var r request
	fds, err := conn.Receive(&r)
	sidecar.CloseAll(fds)
	if err != nil {
		return false, err
	}
	var out reply
	switch r.Op {
	case sidecar.OpHello:
		out.Hello = sidecar.NewHello(protocol)
	case opApply:
		err = errors.Join(p.apply(r), p.applyClaims(r.Claims, r.Contact))
	case opAbandon:
		p.abandon(r.Statuses)
	case opStatus, sidecar.OpWatch, sidecar.OpQuit:
	default:
		err = fmt.Errorf("unknown operation %q", r.Op)
	}
	if err != nil {
		out.Error = err.Error()
	}
	p.mu.Lock()
	out.Retiring, out.Claims = p.retiring, p.claimStatuses()
	for _, key := range slices.Sorted(maps.Keys(p.elections)) {
		if e := p.elections[key]; !e.released {
			out.Statuses = append(out.Statuses, e.Status())
		}
	}
	p.mu.Unlock()
	return r.Op == sidecar.OpQuit, conn.Send(out)
}

// Check implements sidecar.Helper. It polls the host's addresses and routes, because every renewal of a floating
// address also causes an event.
func (p *process) Check() { trigger(p.rescan) }

// Release implements sidecar.Helper.
func (p *process) Release() {
	p.mu.Lock()
	p.retiring = true
	for _, e := range p.elections {
		e.released = true
	}
	p.mu.Unlock()
	p.interrupt()
	for start, left := time.Now(), 1; left > 0 && time.Since(start) < releaseTimeout; {
		time.Sleep(5 * time.Millisecond)
		p.mu.Lock()
		left = len(p.elections)
		p.mu.Unlock()
	}
}

func (p *process) apply(r request) error {
	wanted := map[string]floating.Config{}
	for _, cfg := range r.Elections {
		if len(cfg.Addrs) == 0 || len(cfg.Addrs) > 2 || !cfg.Addrs[0].IsValid() || cfg.VRID == 0 {
			return fmt.Errorf("floating address %s requires a VRID and one or two addresses", cfg.ID)
		}
		wanted[electionKey(cfg)] = cfg
	}
	p.mu.Lock()
	complete := p.update(wanted)
	p.mu.Unlock()
	p.interrupt()
	if complete {
		return nil
	}
	return p.scan(func(now time.Time) {
		first := p.applied.IsZero()
		for key, cfg := range wanted {
			if p.elections[key] != nil {
				continue
			}
			e := &election{Election: floating.New(now, cfg, p.host), cfg: cfg}
			p.elections[key] = e
			assigned := p.selectLink(now, e)
			var previous floating.Status
			if at := slices.IndexFunc(r.Statuses, func(s floating.Status) bool { return s.ID == cfg.ID }); at >= 0 {
				previous = r.Statuses[at]
			}
			e.Resume(now, previous, assigned && first) // later, the addresses would be those of a released election
		}
		p.update(wanted)
	})
}

// update configures the existing elections, and reports whether no election is missing. The caller holds p.mu.
func (p *process) update(wanted map[string]floating.Config) (complete bool) {
	found := 0
	for key, e := range p.elections {
		cfg, ok := wanted[key]
		e.released = !ok || p.retiring
		if ok {
			e.cfg = cfg
			found++
		}
	}
	if found > 0 {
		p.applied = time.Now()
	}
	return found == len(wanted)
}

func (p *process) abandon(next []floating.Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.elections, func(_ string, e *election) bool {
		held := slices.ContainsFunc(next, func(s floating.Status) bool {
			return s.ID == e.cfg.ID && s.State == floating.Holder
		})
		if held {
			p.forget(e.Link(), e.cfg.Addrs)
		}
		return held
	})
}

// scan reads the interfaces, selects one for each election, and calls then with p.mu held.
func (p *process) scan(then func(now time.Time)) error {
	p.scanning.Lock()
	defer p.scanning.Unlock()
	links, err := readLinks()
	if err != nil {
		return err
	}
	defer p.interrupt()
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.links = links
	for _, e := range p.elections {
		p.selectLink(now, e)
	}
	then(now)
	return nil
}

// selectLink sets the interface of an election, and reports whether the interface has the addresses.
func (p *process) selectLink(now time.Time, e *election) (assigned bool) {
	links := p.links
	owned, owner := findOwned(links, e.cfg.Addrs)
	if owned.IsValid() {
		links = []hostLink{owner}
	}
	link, err := chooseLink(links, e.cfg.Addrs, e.Link().Index)
	if err == nil {
		err = p.listen(link.Index, e.cfg.Addrs)
	}
	if owned.IsValid() {
		if err != nil {
			link = hostLink{}
		}
		e.SetOwned(now, link.Link, owned, ownAddressError(owned, owner.Name).Error())
		return false
	}
	if e.cfg.Owned {
		err = errors.New("the address was the node's own address, and shoald has not updated the firewall yet")
	}
	if err != nil {
		e.SetLink(now, floating.Link{}, err.Error())
		return false
	}
	e.SetLink(now, link.Link, "")
	return slices.Contains(link.floating, e.cfg.Addrs[0])
}

func (p *process) interrupt() {
	_, _ = unix.Write(p.wake, []byte{1, 7: 0}) // fails only if the loop is already due to wake
}

// run is the loop that drives all elections. It polls the sockets itself, so that it can read all pending packets
// before it looks at a timer.
func (p *process) run() {
	buffer := make([]byte, 1<<16)
	for {
		p.mu.Lock()
		now := time.Now() // before reading: a stall from here on cannot expire a timer
		_, _ = unix.Read(p.wake, buffer[:8])
		p.readLinkEvents(now, buffer)
		p.receive(buffer, func(index int, packet floating.Packet) {
			for _, e := range p.elections {
				if e.Link().Index == index {
					e.Receive(now, packet)
				}
			}
			for _, c := range p.claims {
				if c.parent.Index == index {
					c.Receive(now, packet, c.parent)
				}
			}
		})
		next := p.tick(now)
		fds := []unix.PollFd{{Fd: int32(p.wake), Events: unix.POLLIN}, {Fd: int32(p.linkEvents), Events: unix.POLLIN}}
		for _, s := range p.sockets {
			fds = append(fds, unix.PollFd{Fd: int32(s[0]), Events: unix.POLLIN})
		}
		p.mu.Unlock()
		timeout := unix.NsecToTimespec(int64(max(time.Until(next), 0)))
		if _, err := unix.Ppoll(fds, &timeout, nil); err != nil && !errors.Is(err, unix.EINTR) {
			p.logger.Error("failed to wait for packets", "error", err)
			time.Sleep(time.Until(next))
		}
	}
}

// tick advances all elections, and returns the time of the next tick.
func (p *process) tick(now time.Time) time.Time {
	next, used := now.Add(floating.Interval), map[int]bool{}
	for key, e := range p.elections {
		if e.released {
			e.Release(now)
		} else {
			cfg, timeout := e.cfg, floating.BackupTimeout
			if e.Status().State == floating.Holder {
				timeout = holderTimeout
			}
			cfg.Degraded = cfg.Degraded || now.Sub(p.applied) > timeout
			e.Configure(cfg)
		}
		if at := e.Tick(now); at.Before(next) {
			next = at
		}
		used[e.Link().Index] = true
		if s := e.Status(); e.Done() {
			p.logger.Info("left the election for a floating address", "address", e.cfg.Addrs)
			delete(p.elections, key)
		} else if s.State != e.logged.State || s.Reason != e.logged.Reason {
			p.logger.Info("the role for a floating address changed", "address", e.cfg.Addrs, "role", s.State,
				"interface", s.Link, "reason", s.Reason)
			e.logged = s
		}
	}
	next = p.tickClaims(now, next, used)
	p.closeUnused(used)
	p.renewIfDue(now)
	return next
}

// readLinkEvents reacts to a lost carrier without a scan, which could miss a short interruption.
func (p *process) readLinkEvents(now time.Time, buffer []byte) {
	lost := receiveLinkEvents(p.linkEvents, buffer, func(index int, up bool) {
		if slices.ContainsFunc(p.links, func(l hostLink) bool { return l.Index == index }) {
			trigger(p.rescan)
		}
		for _, c := range p.claims {
			if c.parent.Index == index {
				c.carrier = up
			}
		}
		for _, e := range p.elections {
			if link := e.Link(); link.Index == index && !up {
				e.SetLink(now, floating.Link{}, linkDownError(link.Name).Error())
			}
		}
	})
	if lost {
		trigger(p.rescan)
	}
}

// trigger wakes the receiver of a channel with a buffer of one.
func trigger(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
