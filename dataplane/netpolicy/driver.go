//go:build linux

package netpolicy

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// Driver writes and reads the policy tables. Calls that change the same table must not overlap.
type Driver struct {
	// Host is the namespace of the gateway bridge, "" for the process's own. Bridge is the name of that bridge.
	Host, Bridge string
}

// ApplyInbound installs the task's inbound filters in one transaction, or removes the table if there are none. If
// applied is not nil, it is the result of the previous call, and the kernel's table is not read.
//
// newRules reports whether more changed than the addresses of Listed rules. The caller must then call RevokeInbound,
// unless the change only added permissions.
func (d Driver) ApplyInbound(ctx context.Context, task Task, applied *Task) (newRules bool, err error) {
	table := inboundTable(task)
	var before *netfilter.Table
	if applied != nil {
		before = new(inboundTable(*applied))
	}
	differs, err := write(ctx, task.Namespace, table, before)
	refills := func(c netfilter.Chain) bool { return differs.Refills(c.Name) }
	return err == nil && slices.ContainsFunc(table.Chains, refills), err
}

// ApplyEgress installs the egress filters of all tasks in one transaction, or removes the table if there are none. It
// returns the IDs of the tasks whose rules changed. The caller must call RevokeEgress for those tasks.
func (d Driver) ApplyEgress(ctx context.Context, tasks []Task) (newRules []string, err error) {
	table, err := egressTable(d.Bridge, tasks)
	if err != nil {
		return nil, err
	}
	differs, err := write(ctx, d.Host, table, nil)
	if err != nil {
		return nil, err
	}
	for _, task := range tasks {
		if differs.Refills(egressChain(task.ID)) {
			newRules = append(newRules, task.ID)
		}
	}
	return newRules, nil
}

func write(ctx context.Context, namespace string, t netfilter.Table, before *netfilter.Table) (
	differs netfilter.Difference, err error,
) {
	c, err := netfilter.Open(namespace)
	if err != nil {
		return differs, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if before != nil {
		differs = netfilter.Compare(*before, t)
	} else if differs, err = c.Compare(ctx, t); err != nil {
		return differs, err
	}
	lb.ReportDrift(ctx, describe(t, differs)...)
	return differs, c.Write(t, differs)
}

// Differences describes the changes that would make the kernel's tables equal to the policies, by namespace.
func (d Driver) Differences(ctx context.Context, tasks []Task) (map[string][]string, error) {
	host, err := egressTable(d.Bridge, tasks)
	if err != nil {
		return nil, err
	}
	tables, out := map[string]netfilter.Table{d.Host: host}, map[string][]string{}
	for _, task := range tasks {
		tables[task.Namespace] = inboundTable(task)
	}
	for namespace, t := range tables {
		c, err := netfilter.Open(namespace)
		if err != nil {
			return nil, err
		}
		differs, err := c.Compare(ctx, t)
		if err := errors.Join(err, c.Close()); err != nil {
			return nil, err
		}
		out[namespace] = describe(t, differs)
	}
	return out, nil
}

func describe(t netfilter.Table, d netfilter.Difference) []string {
	out := slices.Clone(d.Fixed)
	for _, set := range t.Sets {
		if added, removed := len(d.Add[set.Name]), len(d.Remove[set.Name]); added+removed > 0 {
			out = append(out, fmt.Sprintf("add %d and remove %d elements of set %s in table %s",
				added, removed, set.Name, t))
		}
	}
	return out
}

// Collect returns the denials that the task's filters have recorded, and removes them from the kernel. A packet that
// arrives between reading and removing its element is not counted.
func (d Driver) Collect(task Task) (out []Denial, err error) {
	var inbound []*Filter
	for i := range task.Inbound {
		inbound = append(inbound, &task.Inbound[i])
	}
	if len(inbound) > 0 {
		out, err = collect(task.Namespace, task, inbound...)
	}
	if task.Egress != nil {
		egress, egressErr := collect(d.Host, task, task.Egress)
		out, err = append(out, egress...), errors.Join(err, egressErr)
	}
	return out, err
}

// elementsPerMessage keeps a message far below netlink's limit of 64 KiB.
const elementsPerMessage = 128

func collect(namespace string, task Task, filters ...*Filter) (out []Denial, err error) {
	c, err := netfilter.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	for _, filter := range filters {
		for _, f := range netfilter.Families {
			set := inTable(chainOf(task, filter).recordSet(f))
			elements, err := listElements(c, set)
			if err != nil {
				return nil, fmt.Errorf("list the elements of set %s: %w", set.Name, err)
			}
			for _, e := range elements {
				if n := f.Bytes; len(e.Key) == int(n)+8 && e.Counter != nil {
					peer, _ := netip.AddrFromSlice(e.Key[:n])
					denial := task.denial(filter, peer, e.Key[n], binary.BigEndian.Uint16(e.Key[n+4:]))
					denial.Count = e.Counter.Packets
					out = append(out, denial)
				}
			}
			if err := queueDelete(c, set, elements); err != nil {
				return nil, err
			}
		}
	}
	if err := c.Flush(); err != nil {
		return nil, fmt.Errorf("delete the recorded connections: %w", err)
	}
	return out, nil
}

// listElements returns an error that wraps ENOENT if the set does not exist. GetSetElements does not wrap its errors.
func listElements(c *netfilter.Conn, set *nftables.Set) ([]nftables.SetElement, error) {
	elements, err := c.GetSetElements(set)
	if err != nil {
		_, lookupErr := c.GetSetByName(set.Table, set.Name)
		err = cmp.Or(lookupErr, err)
	}
	return elements, err
}

func inTable(set nftables.Set) *nftables.Set {
	set.Table = emptyTable().NFTable()
	return &set
}

// queueDelete queues the removal of elements. It uses only their keys, and each key only once, because a dump can
// repeat elements while packets change the set.
func queueDelete(c *netfilter.Conn, set *nftables.Set, elements []nftables.SetElement) error {
	keys := map[string]nftables.SetElement{}
	for _, e := range elements {
		keys[string(e.Key)] = nftables.SetElement{Key: e.Key}
	}
	for part := range slices.Chunk(slices.Collect(maps.Values(keys)), elementsPerMessage) {
		if err := c.SetDeleteElements(set, part); err != nil {
			return fmt.Errorf("queue elements of %s: %w", set.Name, err)
		}
	}
	return nil
}

// WithResolved returns a copy of the task whose Resolved rules contain the addresses that are in the kernel.
func (d Driver) WithResolved(task Task) (_ Task, err error) {
	if task.Egress == nil || !slices.ContainsFunc(task.Egress.Rules, func(r Rule) bool { return r.Kind == Resolved }) {
		return task, nil
	}
	c, err := netfilter.Open(d.Host)
	if err != nil {
		return task, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	egress := *task.Egress
	egress.Rules = slices.Clone(egress.Rules)
	for i := range egress.Rules {
		if r := &egress.Rules[i]; r.Kind == Resolved {
			if r.Addrs, err = readResolved(c, task.ID, r.Peer); err != nil {
				return task, err
			}
		}
	}
	task.Egress = &egress
	return task, nil
}

func readResolved(c *netfilter.Conn, taskID, pattern string) (addrs []netip.Addr, err error) {
	for _, f := range netfilter.Families {
		elements, err := listElements(c, inTable(resolvedSet(peerSet(egressChain(taskID), pattern, f), f)))
		if err != nil && !errors.Is(err, unix.ENOENT) {
			return nil, fmt.Errorf("list the addresses of %s: %w", pattern, err)
		}
		for _, e := range elements {
			if addr, ok := netip.AddrFromSlice(e.Key); ok {
				addrs = append(addrs, addr)
			}
		}
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	return addrs, nil
}
