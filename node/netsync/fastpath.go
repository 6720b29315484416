package netsync

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/internal/wait"
	"shoal/node/plan"
	"shoal/overlay/fastpath"
)

// FastPath carries frames past the bridges of overlay networks. fastpath.Datapath implements it.
type FastPath interface {
	// Apply makes the programs carry what is desired and returns what it changed. Without full it relies on what the
	// last call left, and leaves new links to Attach. After an error, frames take the way over the bridges, unless it
	// wraps fastpath.ErrStuck.
	Apply(ctx context.Context, d fastpath.Desired, full bool) (changes []string, err error)
	// NeedsPreload reports whether Apply would spend long on loading the first programs. Preload does that without
	// blocking the other methods.
	NeedsPreload(d fastpath.Desired) bool
	Preload(d fastpath.Desired)
	// Attach puts programs at new links. Until then their frames take the way over the bridges.
	Attach(ctx context.Context) error
	// SetFrontends sets the backends for new connections to published ports. SetLease allows eBPF to set up such
	// connections for a limited time.
	SetFrontends(frontends []*fastpath.Frontend) error
	SetLease(d time.Duration) error
	// Intact is a cheap check for drift. With host, it also reads the host's routes and settings, which costs more. If
	// it returns false, call Apply with full.
	Intact(host bool) bool
	// Differences describes what Apply would change.
	Differences(ctx context.Context, d fastpath.Desired) ([]string, error)
	// Traffic returns what the programs have carried past the balancer of published ports.
	Traffic() ([]fastpath.Traffic, error)
	// SlowPathNodes returns the nodes for which frames take the way over the bridges, also this one.
	SlowPathNodes() []netip.Addr
	// SilentNodes reports the VTEPs of nodes that leave SYNs unanswered.
	SilentNodes() <-chan netip.Addr
}

// FastPathLimits returns why the programs carry nothing although the kernel can run them, "" if they do, and the other
// nodes for which they carry nothing because of the way there.
func (s *Syncer) FastPathLimits() (why string, nodes []netip.Addr) {
	s.current.Lock()
	err := s.current.fastPathErr
	s.current.Unlock()
	self := s.Self()
	switch {
	case s.cfg.FastPath == nil:
		return "", nil
	case self.SoftwareChecksums:
		return "the NIC's checksum offload is faulty, and the eBPF fast path cannot compute checksums", nil
	case err != nil:
		return err.Error(), nil
	}
	isSelf := func(a netip.Addr) bool { return a == self.VTEP.Unmap() }
	return "", slices.DeleteFunc(s.cfg.FastPath.SlowPathNodes(), isSelf)
}

// carried returns what the programs should carry. Until the node has the managers' list of nodes, they take no frames.
func (s *Syncer) carried(out plan.Output) fastpath.Desired {
	d := fastpath.Desired{Desired: out.Overlay}
	d.Mesh = s.untouchedMesh(out.Firewalls[0])
	d.Mesh.KernelSetupClients = slices.Concat(d.Mesh.KernelSetupClients, meshBalancer(out).MasqueradeFrom)
	for _, f := range out.Firewalls {
		for _, c := range f.ClientSNAT {
			d.Mesh.KernelSetupClients = append(d.Mesh.KernelSetupClients, c.Clients)
		}
	}
	for _, l := range out.Firewalls[0].LoopbackSNAT { // the firewall drops them, because the proxy may trust them
		d.Mesh.KernelSetupClients = append(d.Mesh.KernelSetupClients, netip.PrefixFrom(l.Source, l.Source.BitLen()))
	}
	d.Mesh.GatewayMTU, d.Mesh.Direct, d.Mesh.Floating = s.Self().GatewayMTU, s.direct(out), out.FloatingVRIDs()
	if allowed := out.Firewalls[0].AllowedVTEPs; allowed != nil {
		d.Nodes = s.unfilteredNodes(allowed.Addrs)
	}
	if len(out.TunneledVTEPs) > 0 {
		d.Tunnel = fastpath.Tunnel{Link: api.NodeTunnelLink, Nodes: out.TunneledVTEPs}
		if self := s.Self(); self.PrivateVTEP.IsValid() {
			d.Tunnel.PublicVTEP = self.VTEP.Unmap()
		}
	}
	return d
}

// applyFastPath follows a change of the links or of the cluster's nodes, also one that failed in part. Networks work
// without programs, so an error is only reported, unless the programs still lead to where endpoints were before.
func (s *Syncer) applyFastPath(ctx context.Context, out plan.Output) error {
	if s.cfg.FastPath == nil {
		return nil
	}
	d := s.carried(out)
	if s.cfg.FastPath.NeedsPreload(d) {
		if hasTraffic(out) {
			select {
			case s.preloads <- d:
			default: // requested already
			}
		}
		return nil
	}
	full := s.thorough && !s.isFastPathIntact()
	links := s.applied.overlay // nil if the last change failed
	same := links != nil && s.applied.carriedLinks == links && d.SameHost(s.applied.carried)
	if same && !full {
		return nil
	}
	s.applied.carriedLinks = nil
	full = full || links == nil || s.applied.inspectLinks
	changes, err := s.cfg.FastPath.Apply(ctx, d, full)
	if ctx.Err() != nil {
		return nil // the next step does it
	}
	s.current.Lock()
	s.current.fastPathErr = err
	s.current.Unlock()
	if err != nil {
		s.reportSlowPath(err.Error())
		if !errors.Is(err, fastpath.ErrStuck) {
			return nil
		}
		var networks []string
		for _, n := range out.Overlay.Networks {
			networks = append(networks, n.ID)
		}
		return newLaggingError(err, "", networks...)
	}
	s.cfg.Report("fast path", nil)
	if s.applied.inspectLinks = false; !full {
		s.attachSoon()
	}
	for _, change := range changes {
		if same {
			s.repairs.note(PartOverlay, "", change)
		}
	}
	s.applied.carriedLinks, s.applied.carried = links, d
	return nil
}

// hasTraffic reports whether the node has a task, a published port or the HTTP proxy. Until then it loads no program.
func hasTraffic(out plan.Output) bool {
	return len(out.Overlay.Sandboxes)+len(out.Firewalls[0].PortMappings) > 0 || out.Proxy != nil
}

func (s *Syncer) isFastPathIntact() bool {
	host := s.suspects.has("") || time.Since(s.suspects.hostChecked) >= pollInterval
	if host {
		s.suspects.hostChecked = time.Now()
	}
	return s.cfg.FastPath.Intact(host)
}

// attachDelay is the time from a change until programs are put at new links. The kernel takes some 10 ms for each
// program. Tasks that start do not wait for that, and one call serves many of them.
const attachDelay = 250 * time.Millisecond

func (s *Syncer) attachSoon() {
	select {
	case s.newLinks <- struct{}{}:
	default: // attachPrograms has not begun with the last ones
	}
}

// attachPrograms loads the first programs, and attaches programs to new links, until ctx ends. After an error the next
// step does that.
func (s *Syncer) attachPrograms(ctx context.Context) {
	for {
		select {
		case d := <-s.preloads:
			s.preload(d)
			s.reapplyFastPath(ctx)
			continue
		case <-s.newLinks:
		case <-ctx.Done():
			return
		}
		if wait.Sleep(ctx, attachDelay) != nil {
			return
		}
		if s.cfg.FastPath.Attach(ctx) != nil {
			s.reapplyFastPath(ctx)
		}
	}
}

// preloadOverdue is about 300 times what the first programs take on an idle server.
const preloadOverdue = time.Minute

// preload loads the first programs, and reports a load that is overdue. The next Apply replaces that report.
func (s *Syncer) preload(d fastpath.Desired) {
	loaded := make(chan struct{})
	go func() {
		defer close(loaded)
		s.cfg.FastPath.Preload(d)
	}()
	select {
	case <-loaded:
	case <-time.After(preloadOverdue):
		s.reportSlowPath("the kernel has been loading the eBPF programs for more than a minute")
		<-loaded
	}
}

func (s *Syncer) reportSlowPath(cause string) {
	s.cfg.Report("fast path", []api.Condition{{Code: problem.NetworkSlow, Object: "fast path",
		Message: "networks are slower than they could be: " + cause}})
}

// reapplyFastPath starts a step that attaches all programs.
func (s *Syncer) reapplyFastPath(ctx context.Context) {
	if s.lockSteps(ctx) == nil {
		s.applied.carriedLinks, s.applied.inspectLinks = nil, true
		s.stepping.Release(1)
		s.loop.Trigger()
	}
}

// fastPathDrift is Drift for the programs.
func (s *Syncer) fastPathDrift(ctx context.Context, out plan.Output) []string {
	if s.cfg.FastPath == nil || s.cfg.FastPath.NeedsPreload(s.carried(out)) {
		return nil
	}
	differences, err := s.cfg.FastPath.Differences(ctx, s.carried(out))
	if err != nil {
		return []string{"read the fast path: " + err.Error()}
	}
	return differences
}
