package socklb

import (
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
	"shoal/overlay/bpffs"
)

// FlowCounts implements lb.FlowCounter. It reads one map entry for each open connection and for each backend that a
// namespace has used. It also queries the traffic of open connections in each namespace that has any.
//
// Unconnected UDP sockets count as flows, but not as open flows. Of the flows to other destinations than a frontend,
// only TCP connections are counted. Traffic is counted from the first call until there has been no call for meterIdle.
func (d *Driver) FlowCounts() ([]lb.FlowCount, error) {
	d.mu.Lock()
	h := d.hooks
	d.mu.Unlock()
	if h == nil { // nothing is balanced yet
		return nil, nil
	}
	d.meter.mu.Lock()
	defer d.meter.mu.Unlock()
	c := counter{flows: map[bpfFlow]*lb.FlowCount{}, open: map[uint64]map[uint64]stream{}}
	err := d.meter.start(h)
	if err == nil {
		err = c.read(h, d.meter.objects)
	}
	if err == nil {
		err = c.readOpen()
	}
	if err != nil {
		return nil, fmt.Errorf("count connections to frontends: %w", err)
	}
	d.meter.addUntracked(c)
	out := make([]lb.FlowCount, 0, len(c.flows))
	for f, count := range c.flows {
		if path, exists := c.namespaces[f.Netns]; exists {
			count.Namespace = path
			out = append(out, *count)
		}
	}
	return out, nil
}

// counter sums up the counters of each flow.
type counter struct {
	flows      map[bpfFlow]*lb.FlowCount
	open       map[uint64]map[uint64]stream // by namespace cookie and socket cookie
	namespaces map[uint64]string            // paths by cookie
}

// stream is an open TCP connection.
type stream struct {
	flow           bpfFlow
	untracked      bool // it was opened before the program account was attached
	sent, received sockdiag.Traffic
}

func (c *counter) of(f bpfFlow) *lb.FlowCount {
	if c.flows[f] == nil {
		c.flows[f] = &lb.FlowCount{Flow: toFlow(f)}
	}
	return c.flows[f]
}

func (c *counter) setOpen(socket uint64, s stream) {
	if c.open[s.flow.Netns] == nil {
		c.open[s.flow.Netns] = map[uint64]stream{}
	}
	c.open[s.flow.Netns][socket] = s
}

// read reads the eBPF maps. The order ensures that a connection that ends in the meantime may be missed, but is never
// counted twice.
func (c *counter) read(h *hooks, m meterObjects) error {
	c.namespaces = map[uint64]string{}
	return errors.Join(
		bpffs.ReadAll(m.Ended, func(f bpfFlow, t bpfTraffic) {
			c.add(f, sockdiag.Traffic{Packets: t.PacketsSent, Bytes: t.BytesSent},
				sockdiag.Traffic{Packets: t.PacketsReceived, Bytes: t.BytesReceived})
		}),
		bpffs.ReadAll(h.objects.Opened, func(f bpfFlow, total uint64) { c.of(f).Total = total }),
		bpffs.ReadAll(h.objects.Failed, func(f bpfFlow, failed uint64) { c.of(f).Failed = failed }),
		bpffs.ReadAll(h.objects.Connections, func(socket uint64, f bpfFlow) {
			if f.Protocol != unix.IPPROTO_UDP {
				c.setOpen(socket, stream{flow: f, untracked: true})
			}
			if f.BackendId != 0 || f.Protocol != unix.IPPROTO_UDP { // a UDP socket may have no backend
				c.of(f).Open++
			}
		}),
		bpffs.ReadAll(m.Streams, func(socket uint64, f bpfFlow) { c.setOpen(socket, stream{flow: f}) }),
		bpffs.ReadAll(h.objects.Paths, func(cookie uint64, p bpfNetnsPath) { c.namespaces[cookie] = p.String() }))
}

// readOpen reads the traffic of open connections.
func (c *counter) readOpen() error {
	for cookie, streams := range c.open {
		path, exists := c.namespaces[cookie]
		if !exists {
			continue
		}
		connections, err := sockdiag.Connected(path, unix.IPPROTO_TCP)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the task may just have ended
			return err
		}
		for _, socket := range connections {
			if s, ok := streams[socket.Cookie]; ok {
				s.sent, s.received = socket.Sent, socket.Received
				streams[socket.Cookie] = s
				c.add(s.flow, s.sent, s.received)
			}
		}
	}
	return nil
}

// The size of the IP and TCP headers, including the timestamp option, in bytes.
const (
	headerBytes4 = 20 + 20 + 12
	headerBytes6 = 40 + 20 + 12
)

func (c *counter) add(f bpfFlow, sent, received sockdiag.Traffic) {
	count, headers := c.of(f), uint64(headerBytes6)
	if count.Server.Addr().Is4() {
		headers = headerBytes4
	}
	count.Sent.Packets += sent.Packets
	count.Sent.Bytes += sent.Bytes + sent.Packets*headers
	count.Received.Packets += received.Packets
	count.Received.Bytes += received.Bytes + received.Packets*headers
}
