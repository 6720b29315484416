package socklb

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"shoal/dataplane/sockdiag"
	"shoal/overlay/bpffs"
)

// meterIdle is the time without a call of FlowCounts after which traffic is no longer counted. Callers that cache
// counters must discard them sooner, because they restart at 0.
const meterIdle = 3 * time.Minute

// meterMaps lists the maps that only the program account uses. They take 6 MiB, so they exist only while it runs.
var meterMaps = []string{"streams", "ended"}

// meterObjects contains the program account and the meterMaps.
type meterObjects struct {
	Account *ebpf.Program `ebpf:"account"`
	Streams *ebpf.Map     `ebpf:"streams"`
	Ended   *ebpf.Map     `ebpf:"ended"`
}

func (o *meterObjects) load(h *hooks) error {
	spec, err := loadBpf()
	if err != nil {
		return err
	}
	shared := map[string]*ebpf.Map{"connections": h.objects.Connections, "failed": h.objects.Failed}
	return spec.LoadAndAssign(o, &ebpf.CollectionOptions{MapReplacements: shared})
}

func (o *meterObjects) close() error {
	return errors.Join(o.Account.Close(), o.Streams.Close(), o.Ended.Close())
}

// meter keeps the eBPF program account attached while FlowCounts is being called. The link is not pinned, so it is
// detached when the process exits.
type meter struct {
	mu        sync.Mutex
	link      link.Link    // nil while nothing is counted
	objects   meterObjects // open while link is set
	timer     *time.Timer
	untracked map[uint64]stream               // the open untracked connections at the last reading, by socket cookie
	ended     map[bpfFlow][2]sockdiag.Traffic // sent and received by untracked connections that have ended
}

// start attaches the program and resets the counters, or only postpones the stop if it is attached. The caller holds
// the lock.
func (m *meter) start(h *hooks) error {
	if m.link != nil {
		m.timer.Reset(meterIdle)
		return nil
	}
	if err := clearMap[bpfFlow, uint64](h.objects.Failed); err != nil {
		return err
	}
	if err := m.objects.load(h); err != nil {
		return fmt.Errorf("load the eBPF traffic counter: %w", err)
	}
	l, err := link.AttachCgroup(link.CgroupOptions{
		Path: h.root(), Attach: ebpf.AttachCGroupSockOps, Program: m.objects.Account})
	if err != nil {
		return fmt.Errorf("attach the eBPF traffic counter to the root cgroup: %w", errors.Join(err, m.objects.close()))
	}
	m.link, m.untracked, m.ended = l, nil, map[bpfFlow][2]sockdiag.Traffic{}
	m.timer = time.AfterFunc(meterIdle, func() { _ = m.stop() }) // the next start reports a persistent error
	return nil
}

// stop detaches the program and frees its maps.
func (m *meter) stop() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.link == nil {
		return nil
	}
	m.timer.Stop()
	err := errors.Join(m.link.Close(), m.objects.close())
	m.link = nil
	return err
}

// addUntracked adds the traffic of untracked connections that have ended, as of their last reading. The caller holds
// the lock.
func (m *meter) addUntracked(c counter) {
	untracked := map[uint64]stream{}
	for _, streams := range c.open {
		for socket, s := range streams {
			if s.untracked {
				untracked[socket] = s
			}
		}
	}
	for socket, s := range m.untracked {
		if _, open := c.open[s.flow.Netns][socket]; !open {
			sum := m.ended[s.flow]
			for i, t := range []sockdiag.Traffic{s.sent, s.received} {
				sum[i].Packets, sum[i].Bytes = sum[i].Packets+t.Packets, sum[i].Bytes+t.Bytes
			}
			m.ended[s.flow] = sum
		}
	}
	m.untracked = untracked
	for f, sum := range m.ended {
		if _, exists := c.namespaces[f.Netns]; exists {
			c.add(f, sum[0], sum[1])
		} else {
			delete(m.ended, f)
		}
	}
}

// clearMap deletes all entries of a map.
func clearMap[K, V any](m *ebpf.Map) error {
	var keys []K
	err := bpffs.ReadAll(m, func(k K, _ V) { keys = append(keys, k) })
	for _, k := range keys {
		if failed := m.Delete(k); failed != nil && !errors.Is(failed, ebpf.ErrKeyNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
