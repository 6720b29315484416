package fastpath

import (
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf/ringbuf"
)

// silentNodesQueued bounds the reports that wait in SilentNodes. Further reports are dropped, and the next SYN to the
// node repeats them.
const silentNodesQueued = 64

// SilentNodes returns the VTEPs of the nodes that have sent nothing since a SYN. Such a node may be running, so the
// receiver must probe it. A node is reported at most every 10 ms while it is silent. See bpf/silence.h.
func (dp *Datapath) SilentNodes() <-chan netip.Addr { return dp.silentNodes }

// watchSilence passes the reports of the eBPF programs to SilentNodes until dp.silence is closed.
func (dp *Datapath) watchSilence() error {
	reader, err := ringbuf.NewReader(dp.maps.SilentNodes)
	if err != nil {
		return fmt.Errorf("read %s: %w", dp.maps.SilentNodes, err)
	}
	dp.silence = reader
	go func() {
		var record ringbuf.Record
		for reader.ReadInto(&record) == nil {
			vtep, _ := netip.AddrFromSlice(record.RawSample)
			select {
			case dp.silentNodes <- vtep.Unmap():
			default:
			}
		}
	}()
	return nil
}
