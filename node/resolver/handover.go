package resolver

import (
	"encoding/json"
	"errors"
	"fmt"

	"shoal/dns/zone"
	"shoal/node/sidecar"
	"shoal/overlay/netns"
)

// call sends a request. If the process does not respond, it is replaced. The caller holds c.mu.
func (c *Client) call(r request, fds ...int) (out reply, err error) {
	err = c.process.Call(r, &out, fds...)
	return out, callError(r, out, err)
}

// exchange sends a request to one process during a handover.
func exchange(p *sidecar.Process, r request) (out reply, fds []int, err error) {
	fds, err = p.Call(r, &out)
	return out, fds, callError(r, out, err)
}

// callError returns the error of the connection, or else the error in the reply.
func callError(r request, out reply, err error) error {
	if err == nil && out.Error != "" {
		err = errors.New(out.Error)
	}
	if err != nil {
		return fmt.Errorf("%q request to the DNS server process: %w", r.Op, err)
	}
	return nil
}

// tasksOf returns the tasks that a process had when the daemon connected to it.
func tasksOf(p *sidecar.Process) ([]Task, error) {
	var hello reply
	err := json.Unmarshal(p.Greeting, &hello)
	return hello.Tasks, err
}

// ReadState implements sidecar.Handover. It copies the task sockets that the daemon does not have, and the names unless
// the process is obsolete.
func (c *Client) ReadState(p *sidecar.Process, obsolete bool) error {
	tasks, err := tasksOf(p)
	if err != nil {
		return err
	}
	for _, t := range tasks {
		at, there := netns.Identify(t.Namespace)
		if held := c.tasks[t.ID]; !there || held != nil && held.at == at {
			continue
		}
		_, fds, err := exchange(p, request{Op: opSockets, ID: t.ID})
		if err == nil && len(fds) != socketsOfTask {
			err = fmt.Errorf("unexpected number of sockets (%d) for task %s", len(fds), t.ID)
		}
		if err != nil {
			sidecar.CloseAll(fds)
			return err
		}
		adopted := &task{Task: t, fds: [socketsOfTask]int(fds), at: at}
		if adopted.port, err = portOf(fds[1]); err != nil {
			adopted.close()
			return err
		}
		c.tasks[t.ID] = adopted
	}
	if obsolete {
		return nil
	}
	return c.readNames(p)
}

func (c *Client) readNames(p *sidecar.Process) error {
	var m zone.Model
	for more := true; more; {
		out, _, err := exchange(p, request{Op: opTable, From: len(m.Networks)})
		if err != nil {
			return err
		}
		m.Networks, more = append(m.Networks, out.Networks...), out.More && len(out.Networks) > 0
	}
	if len(m.Networks) > 0 || p.SameBuild() {
		c.model = m
	}
	return nil
}

// SendState implements sidecar.Handover. It sends the names before the sockets, so that the process never answers
// without the names.
func (c *Client) SendState(p *sidecar.Process) error {
	tasks, err := tasksOf(p)
	if err != nil {
		return err
	}
	has := map[string]bool{}
	for _, t := range tasks {
		has[t.ID] = true
	}
	if tasks == nil { // the process is new
		parts := split(zone.Diff(zone.Model{}, c.model))
		for i, part := range parts {
			if _, _, err := exchange(p, request{Op: opNames, Changes: part, More: i < len(parts)-1}); err != nil {
				return err
			}
		}
	}
	for id, t := range c.tasks {
		if has[id] {
			continue
		}
		var out reply
		if _, err := p.Call(request{Op: opServe, Task: &t.Task}, &out, t.fds[:]...); err != nil {
			return err
		}
		if out.Error != "" { // the task's namespace is gone
			c.logger.Warn("failed to restore a task's DNS server", "task", id, "error", out.Error)
			t.close()
			delete(c.tasks, id)
		}
	}
	return nil
}
