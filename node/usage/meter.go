package usage

import (
	"context"
	"time"

	"shoal/control/api"
)

// Counters is one reading of a task. The figures of the network are 0 for a task in the host's network.
type Counters struct {
	At time.Time
	// CPU is the processor time since the task's start.
	CPU time.Duration
	// MemoryBytes is what `docker stats` shows: without cached files that are not in use.
	MemoryBytes int64
	// Connections is the number of open TCP connections, whoever has made them.
	Connections int64
	// Accepted counts the TCP connections made to the task, BytesIn and BytesOut its IP packets to and from others.
	Accepted, BytesIn, BytesOut int64
}

// since returns the rates between an earlier reading and c. They are 0 if there is no earlier one.
func (c Counters) since(before Counters) Point {
	p := Point{Tasks: 1, MemoryBytes: c.MemoryBytes, Connections: c.Connections}
	if !c.follows(before) {
		return p
	}
	// Bytes are a difference of counters that are not read at once, so they may fall a little.
	rate := func(now, was int64) float64 { return float64(max(now-was, 0)) / c.At.Sub(before.At).Seconds() }
	p.NanoCPUs, p.AcceptedPerSecond = int64(rate(int64(c.CPU), int64(before.CPU))), rate(c.Accepted, before.Accepted)
	p.BytesInPerSecond, p.BytesOutPerSecond = rate(c.BytesIn, before.BytesIn), rate(c.BytesOut, before.BytesOut)
	return p
}

func (c Counters) follows(before Counters) bool {
	return !before.At.IsZero() && c.At.After(before.At) && c.CPU >= before.CPU
}

// meter holds what the next sample of a task is compared with.
type meter struct {
	// counters reads the process with the id pid.
	counters func() (Counters, error)
	pid      int
	// last is the last reading, and charted the one with which the next point begins.
	last, charted Counters
	nanoCPUs      int64
	// scaling is set if the task's service scaled at the last reading.
	scaling bool
	// listener is nil unless the service may scale to zero. used is when the task last had a client.
	listener Listener
	used     time.Time
}

// read takes a sample, and returns the load on the task for scaling. That has no task in it if the service does not
// scale, nor the first time: a rate needs two readings, and a program's start is no load.
func (m *meter) read(ctx context.Context, now time.Time, machine Machine, t Task) (u api.Usage, err error) {
	if err := ctx.Err(); err != nil {
		return u, err
	}
	if u, err = m.readClients(now, machine, t); err != nil {
		return u, err
	}
	if m.counters == nil || m.pid != t.PID {
		if m.counters, err = machine.Find(t); err != nil {
			return u, err
		}
		m.pid = t.PID
	}
	c, err := m.counters()
	if err != nil {
		return u, err
	}
	m.nanoCPUs = c.since(m.last).NanoCPUs
	if m.scaling && t.Policy != nil && c.follows(m.last) {
		u.Tasks, u.NanoCPUs, u.MemoryBytes = 1, m.nanoCPUs, c.MemoryBytes
	}
	if m.last, m.scaling = c, t.Policy != nil; m.charted.At.IsZero() {
		m.charted = c
	}
	return u, nil
}

// readClients returns as much of the task's clients as its service needs to scale.
func (m *meter) readClients(now time.Time, machine Machine, t Task) (api.Usage, error) {
	u := api.Usage{ServiceID: t.ServiceID}
	if t.Policy == nil || t.Policy.Connections == 0 && t.Policy.Min > 0 {
		return u, nil
	}
	clients, err := machine.Clients(t.ID)
	if u.Connections = int64(clients); err != nil || t.Policy.Min > 0 {
		return u, err
	}
	err = m.listen(now, machine, t.ID, clients > 0)
	u.Idle = now.Sub(m.used)
	return u, err
}

// point returns the task's use from the last call to the last reading.
func (m *meter) point() Point {
	p := m.last.since(m.charted)
	m.charted = m.last
	return p
}

// listen notes whether the task has had a client since the last sample. Before the listener is there, it may have had
// one.
func (m *meter) listen(now time.Time, machine Machine, taskID string, connected bool) error {
	if m.listener == nil {
		listener, err := machine.Listen(taskID)
		if err == nil {
			m.listener, m.used = listener, now
		}
		return err
	}
	attempted, err := m.listener.Attempted()
	if attempted || connected || err != nil {
		m.used = now
	}
	return err
}
