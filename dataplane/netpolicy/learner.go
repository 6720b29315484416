//go:build linux

package netpolicy

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"shoal/dataplane/netfilter"
)

// Learner adds addresses to the sets of Resolved rules. It keeps its netlink socket open, because closing the socket
// after a change waits for the kernel. Its methods are safe for concurrent use.
type Learner struct {
	// Host is as in Driver.
	Host string

	mu   sync.Mutex
	conn *netfilter.Conn
}

// Add allows the task to reach the addresses through its rules for a name pattern. Without renew, an address that is
// already allowed keeps its expiry time, and the call costs no nftables transaction.
//
// Add creates a missing set, so the addresses can be in place before the rules that use them. It removes the least
// recently used half of a full set.
func (l *Learner) Add(taskID, pattern string, addrs []netip.Addr, renew bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range netfilter.Families {
		var elements []nftables.SetElement
		for _, addr := range addrs {
			if netfilter.FamilyOf(addr).Proto == f.Proto {
				elements = append(elements, nftables.SetElement{Key: addr.Unmap().AsSlice()})
			}
		}
		set := inTable(resolvedSet(peerSet(egressChain(taskID), pattern, f), f))
		for part := range slices.Chunk(elements, elementsPerMessage) {
			if err := l.add(set, part, renew); err != nil {
				return fmt.Errorf("allow the addresses of %s: %w", pattern, err)
			}
		}
	}
	return nil
}

// Addrs returns the addresses that the task may reach through its rules for a name pattern.
func (l *Learner) Addrs(taskID, pattern string) (addrs []netip.Addr, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	err = l.transact(func(c *netfilter.Conn) (err error) {
		addrs, err = readResolved(c, taskID, pattern)
		return err
	})
	return addrs, err
}

func (l *Learner) add(set *nftables.Set, elements []nftables.SetElement, renew bool) error {
	queue := func(c *netfilter.Conn) error {
		err := c.SetAddElements(set, elements)
		if renew { // older kernels do not update the timeout of an existing element
			err = errors.Join(err, queueDelete(c, set, elements), c.SetAddElements(set, elements))
		}
		return err
	}
	err := l.transact(queue)
	switch {
	case errors.Is(err, unix.ENFILE): // a full set also reports ENOENT for the renewal of a rejected element
		if err := l.transact(func(c *netfilter.Conn) error { return queueEviction(c, set) }); err != nil {
			return err
		}
		return l.transact(queue)
	case errors.Is(err, unix.ENOENT):
		return l.transact(func(c *netfilter.Conn) error {
			c.AddTable(set.Table)
			return errors.Join(c.AddSet(set, nil), queue(c))
		})
	}
	return err
}

func queueEviction(c *netfilter.Conn, set *nftables.Set) error {
	elements, err := c.GetSetElements(set)
	if err != nil {
		return err
	}
	slices.SortFunc(elements, func(a, b nftables.SetElement) int { return cmp.Compare(a.Expires, b.Expires) })
	return queueDelete(c, set, elements[:len(elements)/2])
}

// transact runs one transaction. After an error it closes the socket, which may still contain unread replies.
func (l *Learner) transact(queue func(*netfilter.Conn) error) (err error) {
	if l.conn == nil {
		if l.conn, err = netfilter.Open(l.Host); err != nil {
			return err
		}
	}
	if err = queue(l.conn); err == nil {
		err = l.conn.Flush()
	}
	if err != nil {
		err = errors.Join(err, l.conn.Close())
		l.conn = nil
	}
	return err
}

// Close closes the socket. The addresses stay allowed.
func (l *Learner) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.conn == nil {
		return nil
	}
	conn := l.conn
	l.conn = nil
	return conn.Close()
}
