package fastpath

import (
	"maps"
	"math/rand/v2"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// sampledTasks is the number of task links whose programs Intact checks.
const sampledTasks = 8

// Intact reports whether the kernel still seems to match the last Apply. If it does not, call Apply with full.
//
// The kernel announces no changes to eBPF objects, IPsec policies or learned path MTUs. Intact checks them at a cost
// that does not depend on the number of tasks. It checks the programs of the host and of each network, because traffic
// is lost without them. Of the tasks' programs and of each map's entries it checks a random sample. It therefore finds
// an emptied map immediately, but may need many calls to find a single changed entry.
func (k *Kernel) Intact() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.maps == nil {
		return true
	}
	stopped := k.written.ways == nil
	return !stopped && k.hasPrograms() && k.hasMaps() && k.hasSameHost()
}

func (k *Kernel) hasPrograms() bool {
	if len(k.hooks) == 0 {
		return true
	}
	first, tasks := rand.IntN(len(k.hooks)), 0
	for i := range k.hooks {
		h := k.hooks[(first+i)%len(k.hooks)]
		if h.program == fromTask || h.program == fromGateway {
			tasks++
			if tasks > sampledTasks {
				continue
			}
		}
		if a, there := k.attached[h.pin()]; there && !a.present() {
			return false
		}
	}
	return true
}

func (k *Kernel) hasMaps() bool {
	for name := range k.maps.byName() {
		if !exists(filepath.Join(k.dir(), name)) {
			return false
		}
	}
	m, t := k.maps, k.written
	return t.ways.hasSample(m.Ways) && t.sources.hasSample(m.Sources) && t.hosts.hasSample(m.Hosts) &&
		t.neighbors.hasSample(m.Neighbors) && t.addresses.hasSample(m.Addresses) && t.ports.hasSample(m.Ports) &&
		t.kernelClients.hasSample(m.KernelClients) && t.kernelOpens.hasSample(m.KernelOpens) &&
		t.directHosts.hasSample(m.DirectHosts) && t.directPorts.hasSample(m.DirectPorts) &&
		t.vteps6.hasSample(m.Vteps6) && k.hasFrontend()
}

// hasFrontend checks the first published port that the eBPF programs balance.
func (k *Kernel) hasFrontend() bool {
	for _, f := range k.frontends {
		if len(f.Slots) == 0 {
			continue
		}
		b := newBalancer(f)
		for key := range b.frontends {
			var value programFrontend // the eBPF programs change it, so only the key counts
			if k.maps.Frontends.Lookup(&key, &value) != nil {
				return false
			}
		}
		return b.slots.hasSample(k.maps.Slots)
	}
	return true
}

// hasSample reports whether the map contains one random entry of the table.
func (t table[K, V]) hasSample(m *ebpf.Map) bool {
	for key, want := range t {
		var have V
		return m.Lookup(&key, &have) == nil && have == want
	}
	return true
}

// hasSameHost reports whether the routes to other nodes and the host's settings are those in the eBPF maps.
func (k *Kernel) hasSameHost() bool {
	if len(k.nodes) > 0 {
		routes, err := k.cfg.Links.RoutesTo(k.nodes)
		if err != nil || !maps.Equal(routes, k.routes) {
			return false
		}
	}
	mesh, err := k.meshOf(k.last)
	return err == nil && mesh == k.host.mesh
}
