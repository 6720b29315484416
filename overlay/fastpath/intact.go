package fastpath

import (
	"math/rand/v2"
	"path/filepath"

	"github.com/cilium/ebpf"
)

// sampledTasks is the number of task links whose programs Intact checks.
const sampledTasks = 8

// Intact reports whether the kernel still seems to match the last Apply. If it does not, call Apply with full.
//
// The kernel announces no changes to eBPF objects. Intact checks them at a cost that does not depend on the number of
// tasks. It checks the programs of the host and of each network, because traffic is lost without them. Of the tasks'
// programs and of each map's entries it checks a random sample. It therefore finds an emptied map immediately, but may
// need many calls to find a single changed entry.
//
// With host, it also checks the pins of the maps, IPsec policies, conntrack timeouts, and the route to each node.
func (dp *Datapath) Intact(host bool) bool {
	dp.mu.Lock()
	defer dp.mu.Unlock()
	if dp.maps == nil {
		return true
	}
	stopped := dp.written.fdb == nil
	return !stopped && dp.programsIntact() && dp.mapsIntact() && (!host || dp.mapsPinned() && dp.hostUnchanged())
}

func (dp *Datapath) programsIntact() bool {
	if len(dp.hooks) == 0 {
		return true
	}
	first, tasks := rand.IntN(len(dp.hooks)), 0
	for i := range dp.hooks {
		h := dp.hooks[(first+i)%len(dp.hooks)]
		if h.program == fromTask || h.program == fromGateway && uint32(h.index) != dp.host.mesh.ifindex {
			tasks++
			if tasks > sampledTasks {
				continue
			}
		}
		if a, ok := dp.attached[h.pinName()]; ok && !a.present() {
			return false
		}
	}
	return true
}

func (dp *Datapath) mapsPinned() bool {
	for name := range dp.maps.byName() {
		if !exists(filepath.Join(dp.dir(), name)) {
			return false
		}
	}
	return true
}

func (dp *Datapath) mapsIntact() bool {
	m, t := dp.maps, dp.written
	return t.fdb.hasSample(m.Ways) && t.sources.hasSample(m.Sources) && t.hosts.hasSample(m.Hosts) &&
		t.neighbors.hasSample(m.Neighbors) && t.addresses.hasSample(m.Addresses) && t.ports.hasSample(m.Ports) &&
		t.kernelClients.hasSample(m.KernelClients) && t.kernelOpens.hasSample(m.KernelOpens) &&
		t.directHosts.hasSample(m.DirectHosts) && t.directPorts.hasSample(m.DirectPorts) &&
		t.vteps6.hasSample(m.Vteps6) && dp.frontendIntact()
}

// frontendIntact checks the first published port that the eBPF programs balance.
func (dp *Datapath) frontendIntact() bool {
	for _, f := range dp.frontends {
		if len(f.Slots) == 0 {
			continue
		}
		b := newFrontendTables(f)
		for key := range b.frontends {
			var value bpfFrontend // the eBPF programs change it, so only the key is checked
			if dp.maps.Frontends.Lookup(&key, &value) != nil {
				return false
			}
		}
		return b.slots.hasSample(dp.maps.Slots)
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

// hostUnchanged reports whether the routes to other nodes and the host's settings are the same as in the last Apply.
func (dp *Datapath) hostUnchanged() bool {
	if now, err := readUnderlay(dp.cfg.Links, dp.underlay.query); err != nil || !now.equal(dp.underlay) {
		return false
	}
	mesh, err := dp.meshConfigFor(dp.last)
	return err == nil && mesh == dp.host.mesh
}
