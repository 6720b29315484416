package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/manager"
	"shoal/control/raftnode"
	"shoal/dataplane/lb"
)

// Config of a Cluster.
type Config struct {
	Managers, Workers int
	// Dir holds the hosts' disks.
	Dir string
	// Base is the subnet of the hosts' addresses, inside 127.0.0.0/8.
	Base netip.Prefix
	// Election, Heartbeat and GossipScale are the pace, stretched for machines
	// that many tests share.
	Election, Heartbeat time.Duration
	GossipScale         float64
	// Fail is told what must never happen.
	Fail func(format string, args ...any)
	// Unwatched disables the checks of every commit and endpoint table, which saves CPU time.
	Unwatched bool
	// Seed draws what packets are lost.
	Seed   uint64
	Logger *slog.Logger
}

// Cluster is the hosts and what connects them.
type Cluster struct {
	cfg      Config
	log      *slog.Logger
	underlay *Underlay
	hosts    []*Host
	tokens   swarm.JoinTokens
	watch    *watch
}

func (c *Cluster) fail(format string, args ...any) { c.cfg.Fail(format, args...) }

// NewCluster founds a cluster and lets every host join it.
func NewCluster(ctx context.Context, cfg Config) (*Cluster, error) {
	c := &Cluster{cfg: cfg, log: cfg.Logger, underlay: NewUnderlay(rand.New(rand.NewPCG(cfg.Seed, 1)))}
	c.watch = newWatch(c)
	addr := cfg.Base.Addr()
	for i := range cfg.Managers + cfg.Workers {
		addr = addr.Next()
		if !cfg.Base.Contains(addr) {
			return nil, fmt.Errorf("subnet %s is too small for %d hosts", cfg.Base, cfg.Managers+cfg.Workers)
		}
		name := fmt.Sprintf("m%d", i+1)
		if i >= cfg.Managers {
			name = fmt.Sprintf("w%d", i+1-cfg.Managers)
		}
		h := &Host{c: c, name: name, addr: addr, dir: filepath.Join(cfg.Dir, name), machine: newMachine()}
		h.machine.applied = func(before, after lb.Desired) { c.watch.applied(h, before, after) }
		c.hosts = append(c.hosts, h)
	}
	err := each(c.hosts, (*Host).Start)
	if err == nil {
		err = c.foundAndJoin(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// foundAndJoin makes the first host a cluster. Managers join it one after the other, and then all
// workers at once.
func (c *Cluster) foundAndJoin(ctx context.Context) error {
	if err := c.hosts[0].found(ctx); err != nil {
		return err
	}
	c.tokens = managerView(c.hosts[0]).Cluster().JoinTokens
	for _, h := range c.hosts[1:c.cfg.Managers] {
		if err := h.join(ctx, c.tokens.Manager, c.hosts[0].control()); err != nil {
			return err
		}
	}
	return each(c.hosts[c.cfg.Managers:],
		func(h *Host) error { return h.join(ctx, c.tokens.Worker, c.hosts[0].control()) })
}

// each does something to all hosts at once.
func each(hosts []*Host, do func(*Host) error) error {
	var wg sync.WaitGroup
	errs := make([]error, len(hosts))
	for i, h := range hosts {
		wg.Go(func() { errs[i] = do(h) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Close ends every daemon.
func (c *Cluster) Close() error {
	c.underlay.Heal()
	err := each(c.hosts, (*Host).Stop)
	c.underlay.Wait()
	return err
}

// Managers returns the hosts on which a manager runs.
func (c *Cluster) Managers() (out []*Host) {
	for _, h := range c.hosts {
		if managerOf(h) != nil {
			out = append(out, h)
		}
	}
	return out
}

// Hosts returns all hosts whose daemon runs.
func (c *Cluster) Hosts() (out []*Host) {
	for _, h := range c.hosts {
		if h.Up() {
			out = append(out, h)
		}
	}
	return out
}

// ByID finds the host of a node, nil for a node that no host is any more.
func (c *Cluster) ByID(id string) *Host {
	i := slices.IndexFunc(c.hosts, func(h *Host) bool { return h.nodeID() == id })
	if i < 0 {
		return nil
	}
	return c.hosts[i]
}

// Leader returns the host whose manager leads and is heard by most managers, nil
// when there is none at the moment.
func (c *Cluster) Leader() *Host {
	for _, h := range c.Managers() {
		m := managerOf(h)
		if m == nil || !m.Leads() {
			continue
		}
		heard, voters := 0, raftnode.Voters(m.Members())
		for _, v := range voters {
			if at, err := netip.ParseAddrPort(v.Addr); err == nil && c.underlay.Reachable(h.addr, at.Addr()) {
				heard++
			}
		}
		if 2*heard > len(voters) {
			return h
		}
	}
	return nil
}

// managerOf returns a host's running manager, nil when there is none.
func managerOf(h *Host) *manager.Manager { return h.parts().Manager }
