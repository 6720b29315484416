package netview

import (
	"context"
	"net/netip"
	"slices"
	"time"
)

// DataPath has the results of the node's self-test of the data path.
type DataPath struct {
	// Driver is what carries the frames of tasks: ebpf or kernel. Why is the reason for that choice.
	Driver, Why string
	// MTU is the size, in bytes, of the largest packet on an overlay network. SoftwareChecksums is set if the kernel
	// computes the checksums of tunnelled packets.
	MTU               int
	SoftwareChecksums bool
	// FilteredPorts lists the published ports whose open connections the kernel carries because of a rule in the host's
	// packet filter, and that rule.
	FilteredPorts []string `json:",omitempty"`
	// FilteredClients does the same for prefixes of clients. The two that follow list those of which the kernel only
	// decides about new connections.
	FilteredClients    []string `json:",omitempty"`
	FilteredNewPorts   []string `json:",omitempty"`
	FilteredNewClients []string `json:",omitempty"`
	// SlowNodes lists the nodes for which the kernel carries the frames of tasks although the driver is ebpf, because
	// this node reaches them without Ethernet or with IPsec.
	SlowNodes []string `json:",omitempty"`
	// DirectNodes lists the nodes that answer this node's clients themselves, for the ports that ask for that.
	DirectNodes []string       `json:",omitempty"`
	Peers       []DataPathPeer `json:"Ways"`
}

// DataPathPeer is the data path to one node.
type DataPathPeer struct {
	Node string
	VTEP netip.Addr
	// Tested is the time of the last test, zero before the first. MTU is the largest packet that arrives through the
	// tunnel, in bytes.
	Tested time.Time
	MTU    int
	// Trouble describes a problem and its remedy, "" if there is none.
	Trouble string `json:",omitempty"`
}

// dataPath returns the results of the last self-test. With test it runs a new one first.
func (s *Sources) dataPath(ctx context.Context, test bool) (DataPath, error) {
	if test {
		if err := s.Prober.TestNow(ctx); err != nil {
			return DataPath{}, err
		}
	}
	self, driver, why := s.Syncer.Self(), "kernel", s.WhyDataPath
	limit, slow := s.Syncer.FastPathLimits()
	switch {
	case limit != "":
		why = limit
	case self.FastPath:
		driver = "ebpf"
	}
	out := DataPath{Driver: driver, Why: why, MTU: self.OverlayMTU(),
		SoftwareChecksums: self.SoftwareChecksums, Peers: []DataPathPeer{}}
	if driver == "ebpf" {
		touched := s.Syncer.Touched()
		out.FilteredPorts, out.FilteredClients = touched.Ports, touched.Clients
		out.FilteredNewPorts, out.FilteredNewClients = touched.NewPorts, touched.NewClients
	}
	for _, w := range s.Prober.Status() {
		if slices.Contains(slow, w.VTEP) {
			out.SlowNodes = append(out.SlowNodes, w.Name)
		}
		if w.Direct {
			out.DirectNodes = append(out.DirectNodes, w.Name)
		}
		out.Peers = append(out.Peers,
			DataPathPeer{Node: w.Name, VTEP: w.VTEP, Tested: w.Tested, MTU: w.MTU, Trouble: w.Problem})
	}
	return out, nil
}
