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

// FlowCounts implements lb.FlowCounter. It reads one entry for each open connection and for each server that a
// namespace has used, and asks each namespace with open connections for their traffic. Datagram sockets that are not
// connected count as flows, but not as open. Of flows that do not go to a frontend, it counts TCP connections only.
// Traffic is counted from the first call on, until there was none for meterIdle.
func (d *Driver) FlowCounts() ([]lb.FlowCount, error) {
	d.mu.Lock()
	h := d.hooks
	d.mu.Unlock()
	if h == nil { // nothing is balanced yet
		return nil, nil
	}
	d.meter.mu.Lock()
	defer d.meter.mu.Unlock()
	c := counter{flows: map[programFlow]*lb.FlowCount{}, open: map[uint64]map[uint64]stream{}}
	err := d.meter.start(h)
	if err == nil {
		err = c.read(h)
	}
	if err == nil {
		err = c.readOpen()
	}
	if err != nil {
		return nil, fmt.Errorf("count connections to frontends: %w", err)
	}
	d.meter.addOld(c)
	out := make([]lb.FlowCount, 0, len(c.flows))
	for f, count := range c.flows {
		if path, exists := c.namespaces[f.Netns]; exists {
			count.Namespace = path
			out = append(out, *count)
		}
	}
	return out, nil
}

// counter adds up what became of the addresses that programs gave to the kernel.
type counter struct {
	flows      map[programFlow]*lb.FlowCount
	open       map[uint64]map[uint64]stream // by the cookies of their namespace and their socket
	namespaces map[uint64]string            // paths
}

// stream is an open TCP connection.
type stream struct {
	flow           programFlow
	old            bool // the program account does not follow it, since it was opened before
	sent, received sockdiag.Traffic
}

func (c *counter) of(f programFlow) *lb.FlowCount {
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

// read reads what the programs have written. The order matters: a connection that ends meanwhile may be missing, but is
// never counted twice.
func (c *counter) read(h *hooks) error {
	c.namespaces = map[uint64]string{}
	return errors.Join(
		bpffs.ReadAll(h.programs.Ended, func(f programFlow, t programTraffic) {
			c.add(f, sockdiag.Traffic{Packets: t.PacketsSent, Bytes: t.BytesSent},
				sockdiag.Traffic{Packets: t.PacketsReceived, Bytes: t.BytesReceived})
		}),
		bpffs.ReadAll(h.programs.Opened, func(f programFlow, total uint64) { c.of(f).Total = total }),
		bpffs.ReadAll(h.programs.Failed, func(f programFlow, failed uint64) { c.of(f).Failed = failed }),
		bpffs.ReadAll(h.programs.Connections, func(socket uint64, f programFlow) {
			if f.Protocol != unix.IPPROTO_UDP {
				c.setOpen(socket, stream{flow: f, old: true})
			}
			if f.Number != 0 || f.Protocol != unix.IPPROTO_UDP { // a datagram socket may have no backend
				c.of(f).Open++
			}
		}),
		bpffs.ReadAll(h.programs.Streams, func(socket uint64, f programFlow) { c.setOpen(socket, stream{flow: f}) }),
		bpffs.ReadAll(h.programs.Paths, func(cookie uint64, p programPath) { c.namespaces[cookie] = p.String() }))
}

// readOpen reads the traffic of open connections.
func (c *counter) readOpen() error {
	for cookie, streams := range c.open {
		path, exists := c.namespaces[cookie]
		if !exists {
			continue
		}
		connections, err := sockdiag.Connected(path, unix.IPPROTO_TCP)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // or else the task has just ended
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

// Sizes of headers of TCP, with the timestamps that each packet has, in bytes.
const (
	headers4 = 20 + 20 + 12
	headers6 = 40 + 20 + 12
)

func (c *counter) add(f programFlow, sent, received sockdiag.Traffic) {
	count, headers := c.of(f), uint64(headers6)
	if count.Server.Addr().Is4() {
		headers = headers4
	}
	count.Sent.Packets += sent.Packets
	count.Sent.Bytes += sent.Bytes + sent.Packets*headers
	count.Received.Packets += received.Packets
	count.Received.Bytes += received.Bytes + received.Packets*headers
}
