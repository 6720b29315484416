// Package netfilter provides low-level access to nftables and conntrack in a network namespace. It builds rule
// expressions, compares Shoal's own tables with their desired contents, and writes the differences. It also lists and
// deletes conntrack entries, sets the sysctls that NAT requires, and defines all packet marks.
//
// The package knows nothing about services, backends or published ports. Its callers, such as dataplane/nft,
// dataplane/ipvs and dataplane/hostfirewall, decide which rules exist.
package netfilter

import (
	"fmt"
	"os"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
)

// Conn talks to nftables in one namespace. The methods of the embedded connection queue changes, and Flush applies
// all of them or none.
type Conn struct {
	*nftables.Conn
	ns *os.File
	// lastSetID is the ID of the set that was queued last.
	lastSetID uint32
}

// Open connects to the namespace at path, "" for the process's own.
func Open(namespace string) (*Conn, error) {
	c := &Conn{}
	options := []nftables.ConnOption{nftables.AsLasting(), nftables.WithSockOptions(widen)}
	if namespace != "" {
		f, err := os.Open(namespace)
		if err != nil {
			return nil, fmt.Errorf("open network namespace: %w", err)
		}
		c.ns = f
		options = append(options, nftables.WithNetNSFd(int(f.Fd())))
	}
	conn, err := nftables.New(options...)
	if err != nil {
		c.closeNamespace()
		return nil, fmt.Errorf("open nftables in namespace %q: %w", namespace, err)
	}
	c.Conn = conn
	return c, nil
}

// bufferBytes is the size limit of one transaction, which the kernel takes in one message, and of its acknowledgements.
// The kernel charges about 1 KiB for each acknowledgement, and a load balanced port needs three of them in each IP
// family. The limit reserves no memory.
const bufferBytes = 512 << 20

func widen(c *netlink.Conn) error {
	if err := c.SetWriteBuffer(bufferBytes); err != nil {
		return fmt.Errorf("increase the netlink send buffer: %w", err)
	}
	if err := c.SetReadBuffer(bufferBytes); err != nil {
		return fmt.Errorf("increase the netlink receive buffer: %w", err)
	}
	return nil
}

// AddSet queues the creation of a named set. It assigns the set's ID, which the kernel uses only within one
// transaction. Without an ID, the library would increment a global counter that has no lock.
func (c *Conn) AddSet(s *nftables.Set, elements []nftables.SetElement) error {
	c.lastSetID++
	s.ID = c.lastSetID
	return c.Conn.AddSet(s, elements)
}

// Close closes the connection and discards queued changes.
func (c *Conn) Close() error {
	err := c.CloseLasting()
	c.closeNamespace()
	return err
}

func (c *Conn) closeNamespace() {
	if c.ns != nil {
		c.ns.Close()
	}
}
