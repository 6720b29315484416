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

// meterIdle is the time without a call of FlowCounts after which traffic is no longer counted. Callers that remember
// counts must forget them sooner.
const meterIdle = 3 * time.Minute

// meter has the program account attached while somebody asks for traffic. Its link is not pinned: it goes with the
// process.
type meter struct {
	mu    sync.Mutex
	link  link.Link // nil while nothing is counted
	timer *time.Timer
	old   map[uint64]stream // open connections that the program does not follow, at the last reading, by socket
	gone  map[programFlow][2]sockdiag.Traffic
}

// start makes the kernel count, from 0 if it has not counted before. The caller holds the lock.
func (m *meter) start(h *hooks) error {
	if m.link != nil {
		m.timer.Reset(meterIdle)
		return nil
	}
	if err := errors.Join(empty[uint64, programFlow](h.programs.Streams),
		empty[programFlow, programTraffic](h.programs.Ended),
		empty[programFlow, uint64](h.programs.Failed)); err != nil {
		return err
	}
	l, err := link.AttachCgroup(link.CgroupOptions{
		Path: h.root(), Attach: ebpf.AttachCGroupSockOps, Program: h.programs.Account})
	if err != nil {
		return fmt.Errorf("attach the eBPF traffic counter to the root cgroup: %w", err)
	}
	m.link, m.old, m.gone = l, nil, map[programFlow][2]sockdiag.Traffic{}
	m.timer = time.AfterFunc(meterIdle, func() { _ = m.stop() }) // the next start reports what fails for good
	return nil
}

// stop makes the kernel count no more.
func (m *meter) stop() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.link == nil {
		return nil
	}
	m.timer.Stop()
	err := m.link.Close()
	m.link = nil
	return err
}

// addOld adds the connections that have ended although the program did not follow them, as they were at the last
// reading. The caller holds the lock.
func (m *meter) addOld(c counter) {
	old := map[uint64]stream{}
	for _, streams := range c.open {
		for socket, s := range streams {
			if s.old {
				old[socket] = s
			}
		}
	}
	for socket, s := range m.old {
		if _, open := c.open[s.flow.Netns][socket]; !open {
			sum := m.gone[s.flow]
			for i, t := range []sockdiag.Traffic{s.sent, s.received} {
				sum[i].Packets, sum[i].Bytes = sum[i].Packets+t.Packets, sum[i].Bytes+t.Bytes
			}
			m.gone[s.flow] = sum
		}
	}
	m.old = old
	for f, sum := range m.gone {
		if _, exists := c.namespaces[f.Netns]; exists {
			c.add(f, sum[0], sum[1])
		} else {
			delete(m.gone, f)
		}
	}
}

// empty deletes the entries of a map.
func empty[K, V any](m *ebpf.Map) error {
	var keys []K
	err := bpffs.ReadAll(m, func(k K, _ V) { keys = append(keys, k) })
	for _, k := range keys {
		if failed := m.Delete(k); failed != nil && !errors.Is(failed, ebpf.ErrKeyNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
