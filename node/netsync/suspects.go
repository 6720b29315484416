package netsync

import (
	"errors"
	"io/fs"
	"strings"
	"time"

	"shoal/dataplane/lb"
	"shoal/node/plan"
	"shoal/overlay/vxlan"
)

// Monitor reports the namespaces that may have drifted. nsmonitor.Monitor implements it and documents the methods.
type Monitor interface {
	Changed(namespaces map[string][]string) ([]string, error)
	Forget(namespace string)
	Close()
}

const (
	// sweepInterval is the time between two sweeps. A sweep is the safety net for changes that the monitor misses. It
	// compares the host's namespace, the namespaces of all networks, and the next sweepTasks task namespaces.
	sweepInterval = 5 * time.Minute
	sweepTasks    = 32
	// pollInterval is the shortest time between two reads of the settings that the kernel does not announce, while
	// their namespace is otherwise unchanged. These are most sysctls, and the expiry of a learned path MTU.
	pollInterval = 29 * time.Second
)

// suspects selects the namespaces that a full step compares with the kernel, so that an idle node does not read every
// container's namespace. Only the step uses it.
//
// The monitor also reports the syncer's own changes. They cost one more comparison, which confirms them.
type suspects struct {
	// all is set if there is no monitor. Every namespace is then always a suspect.
	all bool
	// namespaces are those that may have changed since they were last compared.
	namespaces map[string]bool
	// swept is the time of the last sweep. nextTask and nextBalancer continue the two rotations.
	swept                  time.Time
	nextTask, nextBalancer int
	failing                bool // the monitor's last call failed
	// hostChecked is when the host's settings were last compared with their copies in the eBPF programs.
	hostChecked time.Time
}

func (u *suspects) has(namespace string) bool { return u.all || u.namespaces[namespace] }

func (u *suspects) any() bool { return u.all || len(u.namespaces) > 0 }

// findSuspects adds the namespaces that the monitor reports, and those of a sweep if one is due.
func (s *Syncer) findSuspects(now time.Time) {
	u := &s.suspects
	if u.all {
		return
	}
	desired := s.Desired().Overlay
	changed, err := s.cfg.Monitor.Changed(watchedNamespaces(desired))
	failing := err != nil && !errors.Is(err, fs.ErrNotExist) // the step reports or re-creates a missing namespace
	if failing && !u.failing {
		s.cfg.Logger.Warn("failed to subscribe to network changes, polling the kernel instead", "error", err)
	}
	u.failing = failing
	if now.Sub(u.swept) >= sweepInterval {
		u.swept = now
		changed = append(changed, u.sweep(desired)...)
	}
	for _, namespace := range changed {
		u.namespaces[namespace] = true
	}
}

// sweep returns the namespaces of the next sweep.
func (u *suspects) sweep(desired vxlan.Desired) []string {
	namespaces := []string{""}
	for _, n := range desired.Networks {
		namespaces = append(namespaces, n.Namespace)
	}
	for range min(sweepTasks, len(desired.Sandboxes)) {
		u.nextTask = (u.nextTask + 1) % len(desired.Sandboxes)
		namespaces = append(namespaces, desired.Sandboxes[u.nextTask].Namespace)
	}
	return namespaces
}

// watchedNamespaces returns the namespaces to watch, each with the sysctls that Shoal sets or depends on. A task's
// sysctls belong to the task. The WireGuard namespace is compared in every full step, because WireGuard announces no
// changes.
func watchedNamespaces(desired vxlan.Desired) map[string][]string {
	host := append(sysctlPaths(vxlan.HostSysctls()),
		"net/bridge/bridge-nf-call-iptables", "net/bridge/bridge-nf-call-ip6tables")
	routeLocalnet := func(link string) { host = append(host, "net/ipv4/conf/"+link+"/route_localnet") }
	if desired.Gateway != nil {
		routeLocalnet(desired.Gateway.Name)
	}
	for _, bridge := range desired.Bridges {
		routeLocalnet(bridge.Name)
	}
	watched := make(map[string][]string, 1+len(desired.Networks)+len(desired.Sandboxes))
	for _, n := range desired.Networks {
		watched[n.Namespace] = overlaySysctls
		if n.Balancer != nil {
			routeLocalnet(vxlan.BalancerPort(n.ID))
		}
	}
	for _, sandbox := range desired.Sandboxes {
		watched[sandbox.Namespace] = nil
	}
	watched[""] = host
	return watched
}

var overlaySysctls = sysctlPaths(vxlan.OverlaySysctls())

func sysctlPaths(keys []string) (paths []string) {
	for _, key := range keys {
		paths = append(paths, strings.ReplaceAll(key, ".", "/"))
	}
	return paths
}

// splitBalancers divides the load balancers into those to compare with the kernel and those to trust.
//
// The kernel announces no changes to IPVS or to eBPF objects. Every IPVS table is therefore compared. The eBPF load
// balancers share their programs and the map of their tables, so comparing one of them reveals damage to all of them.
// They take turns.
func (s *Syncer) splitBalancers(out plan.Output) (compared, trusted []lb.Desired) {
	u, sample := &s.suspects, -1
	for range out.Balancers {
		u.nextBalancer = (u.nextBalancer + 1) % len(out.Balancers)
		d := out.Balancers[u.nextBalancer]
		if len(d.Services) > 0 && lb.DriverIn(s.cfg.Balancer, d.Namespace).Traits().SocketsOnly {
			sample = u.nextBalancer
			break
		}
	}
	for i, d := range out.Balancers {
		if i == sample || u.has(d.Namespace) || lb.DriverIn(s.cfg.Balancer, d.Namespace).Traits().NoNotifications {
			compared = append(compared, d)
		} else {
			trusted = append(trusted, d)
		}
	}
	return compared, trusted
}
