package fsm

import (
	"fmt"
	"net/netip"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// compactVersion is the protocol version since which managers decode formatCompact.
const compactVersion = 4

// compactCommand is a Command in formatCompact. The spec and the networks of a task are most of its size, and are the
// same for the tasks of a service. The entry stores them once, and the decoded tasks share them in memory.
type compactCommand struct {
	Now      time.Time
	Author   store.Author     `json:",omitempty"`
	Specs    []swarm.TaskSpec `json:",omitempty"`
	Networks []swarm.Network  `json:",omitempty"`
	Ops      []compactOp
}

// compactOp is an operation that writes Task, or else the operation Other.
type compactOp struct {
	Action    api.Action   `json:",omitempty"`
	IfVersion uint64       `json:",omitempty"`
	Task      *compactTask `json:",omitempty"`
	Other     *api.Op      `json:",omitempty"`
}

// compactTask is a task. In JSON, its two own fields hide the task's fields with the same names.
type compactTask struct {
	api.Task
	// Spec is an index in compactCommand.Specs.
	Spec                int
	NetworksAttachments []compactAttachment `json:",omitempty"`
}

type compactAttachment struct {
	// Network is an index in compactCommand.Networks.
	Network   int
	Addresses []netip.Prefix `json:",omitempty"`
}

// table collects values, and stores a value only once if it is equal to the last value with the same key.
type table[T any] struct {
	values []T
	last   map[string]int
}

// add returns the index of the value.
func (t *table[T]) add(key string, value *T) int {
	if i, known := t.last[key]; known && reflect.DeepEqual(&t.values[i], value) {
		return i
	}
	if t.last == nil {
		t.last = map[string]int{}
	}
	t.last[key], t.values = len(t.values), append(t.values, *value)
	return len(t.values) - 1
}

func compact(c Command) compactCommand {
	var specs table[swarm.TaskSpec]
	var networks table[swarm.Network]
	ops := make([]compactOp, len(c.Ops))
	for i, op := range c.Ops {
		t, isTask := op.Object.(*api.Task)
		if !isTask || op.Action == api.ActionDelete {
			ops[i].Other = &c.Ops[i]
			continue
		}
		task := &compactTask{Task: *t, Spec: specs.add(fmt.Sprint(t.ServiceID, "@", t.SpecVersion.Index), &t.Spec)}
		for _, a := range t.NetworksAttachments {
			task.NetworksAttachments = append(task.NetworksAttachments,
				compactAttachment{networks.add(a.Network.ID, &a.Network), a.Addresses})
		}
		ops[i] = compactOp{Action: op.Action, IfVersion: op.IfVersion, Task: task}
	}
	return compactCommand{Now: c.Now, Author: c.Author, Specs: specs.values, Networks: networks.values, Ops: ops}
}

// expand reverses compact. An operation without an object is left for Command.check to reject.
func (c compactCommand) expand() (Command, error) {
	ops := make([]api.Op, len(c.Ops))
	for i, op := range c.Ops {
		switch {
		case op.Other != nil:
			ops[i] = *op.Other
		case op.Task != nil:
			task, err := c.expandTask(op.Task)
			if err != nil {
				return Command{}, fmt.Errorf("operation %d: %w", i, err)
			}
			ops[i] = api.Op{Action: op.Action, IfVersion: op.IfVersion, Object: task}
		}
	}
	return Command{Now: c.Now, Author: c.Author, Ops: ops}, nil
}

func (c compactCommand) expandTask(t *compactTask) (*api.Task, error) {
	if t.Spec < 0 || t.Spec >= len(c.Specs) {
		return nil, fmt.Errorf("the entry has no spec %d", t.Spec)
	}
	task := &t.Task
	task.Spec = c.Specs[t.Spec]
	for _, a := range t.NetworksAttachments {
		if a.Network < 0 || a.Network >= len(c.Networks) {
			return nil, fmt.Errorf("the entry has no network %d", a.Network)
		}
		task.NetworksAttachments = append(task.NetworksAttachments,
			swarm.NetworkAttachment{Network: c.Networks[a.Network], Addresses: a.Addresses})
	}
	return task, nil
}
