package netfilter

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"os"
	"sync"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
)

// Memory remembers from what a driver made its tables in each namespace. As long as nftables has the same generation
// there, nobody has changed any table since, and the driver need not read its own. It is safe for concurrent use.
type Memory[T any] struct {
	mu    sync.Mutex
	known map[string]remembered[T]
}

type remembered[T any] struct {
	id         netns.ID
	generation uint32
	value      T
}

// memoryMax is the number of namespaces that are remembered. The memory forgets all of them at this number.
const memoryMax = 4096

// Get returns what was remembered, and the generation of nftables. ok is false if that is not how the namespace is now.
func (m *Memory[T]) Get(namespace string) (value T, generation uint32, ok bool) {
	m.mu.Lock()
	r, known := m.known[namespace]
	m.mu.Unlock()
	if !known {
		return value, 0, false
	}
	if id, exists := netns.Identify(namespace); namespace != "" && (!exists || id != r.id) {
		return value, 0, false
	}
	now, err := Generation(namespace)
	return r.value, now, err == nil && now == r.generation
}

// Set remembers a value if the driver's own transactions are all that happened since the generation before. Otherwise
// it forgets the namespace.
func (m *Memory[T]) Set(namespace string, value T, before, transactions uint32) {
	id, exists := netns.Identify(namespace)
	now, err := Generation(namespace)
	m.mu.Lock()
	defer m.mu.Unlock()
	if namespace != "" && !exists || err != nil || now != before+transactions {
		delete(m.known, namespace)
		return
	}
	if m.known == nil || len(m.known) >= memoryMax {
		m.known = map[string]remembered[T]{}
	}
	m.known[namespace] = remembered[T]{id, now, value}
}

// Forget drops the value of a namespace.
func (m *Memory[T]) Forget(namespace string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.known, namespace)
}

// Locks serialises the calls for one namespace. Namespaces share the locks by hash.
type Locks [64]sync.Mutex

// Lock locks the namespace and returns the function that unlocks it.
func (l *Locks) Lock(namespace string) (unlock func()) {
	h := fnv.New32a()
	h.Write([]byte(namespace))
	m := &l[h.Sum32()%uint32(len(l))]
	m.Lock()
	return m.Unlock
}

// Generation returns a number that changes with every transaction on a table of the namespace. What packets do to sets
// and counters does not change it.
func Generation(namespace string) (uint32, error) {
	c := &Conn{}
	if namespace != "" {
		f, err := os.Open(namespace)
		if err != nil {
			return 0, fmt.Errorf("open network namespace: %w", err)
		}
		defer f.Close()
		c.ns = f
	}
	conn, err := c.dial()
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN, Flags: netlink.Request},
		Data:   []byte{unix.NFPROTO_UNSPEC, unix.NFNETLINK_V0, 0, 0},
	})
	if err != nil {
		return 0, fmt.Errorf("read the nftables generation ID: %w", err)
	}
	for _, m := range messages {
		const header = 4 // struct nfgenmsg
		if len(m.Data) < header {
			break
		}
		attrs, err := netlink.UnmarshalAttributes(m.Data[header:])
		if err != nil {
			return 0, fmt.Errorf("read the nftables generation ID: %w", err)
		}
		for _, a := range attrs {
			if a.Type == unix.NFTA_GEN_ID && len(a.Data) == 4 {
				return binary.BigEndian.Uint32(a.Data), nil
			}
		}
	}
	return 0, errors.New("read the nftables generation ID: the kernel's reply does not contain it")
}
