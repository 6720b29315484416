//go:build linux

package hostfirewall

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// describe returns a text for each change that would make a table right.
func describe(t netfilter.Table, d netfilter.Difference) []string {
	out := d.Fixed
	for _, s := range t.Sets {
		for _, e := range d.Remove[s.Name] {
			out = append(out, "remove "+describeElement(s.Name, e))
		}
		for _, e := range d.Add[s.Name] {
			out = append(out, "add "+describeElement(s.Name, e))
		}
	}
	return out
}

// describeElement returns an element in the words of the Firewall. Elements of another form, which Shoal does not
// write, are returned as bytes.
func describeElement(set string, e nftables.SetElement) string {
	name := ""
	if e.Comment != "" {
		name = " (" + e.Comment + ")"
	}
	switch set {
	case forwardedLinkSet:
		return "forwarded link " + linkName(e.Key)
	case filteredPorts:
		return "filter of bridge port " + linkName(e.Key)
	}
	for _, f := range netfilter.Families {
		to, port, ok := f.ParseAddrPort(e.Val)
		target := netip.AddrPortFrom(to, port)
		switch key := e.Key; {
		case set == forwardMap+f.Suffix && ok && len(key) == 8:
			return PortMapping{
				Protocol: lb.ProtocolOf(key[0]),
				Port:     portOf(key[4:]),
				To:       target,
				Name:     e.Comment,
			}.String()
		case set == rejectMap+f.Suffix && len(key) == 8:
			return fmt.Sprintf("rejection of %d/%s at ::1", portOf(key[4:]), lb.ProtocolOf(key[0]))
		case set == redirectMap+f.Suffix && ok && len(key) == int(f.Bytes)+8:
			from, rest := addrOf(key[:f.Bytes]), key[f.Bytes:]
			return fmt.Sprintf("redirect %s/%s%s to %s", netip.AddrPortFrom(from, portOf(rest[4:])),
				lb.ProtocolOf(rest[0]), name, target)
		case set == allowedVTEPsSet+f.Suffix && len(key) == int(f.Bytes):
			return "allowed VTEP " + addrOf(key).String()
		case set == floatingSet+f.Suffix && len(key) == int(f.Bytes):
			return "floating address " + addrOf(key).String()
		case set == allowedSet+f.Suffix && len(key) == int(f.Bytes)+4:
			return "proxy upstream " + netip.AddrPortFrom(addrOf(key[:f.Bytes]), portOf(key[f.Bytes:])).String()
		case set == portAddrs+f.Suffix && len(key) == unix.IFNAMSIZ+etherKey+int(f.Bytes):
			return fmt.Sprintf("address %s %s of bridge port %s", net.HardwareAddr(key[unix.IFNAMSIZ:][:6]),
				addrOf(key[unix.IFNAMSIZ+etherKey:]), linkName(key[:unix.IFNAMSIZ]))
		}
	}
	return fmt.Sprintf("element %x%s of set %s", e.Key, name, set)
}

func linkName(key []byte) string {
	name, _, _ := bytes.Cut(key, []byte{0})
	return string(name)
}

func addrOf(key []byte) netip.Addr {
	a, _ := netip.AddrFromSlice(key)
	return a
}

func portOf(key []byte) uint16 { return uint16(key[0])<<8 | uint16(key[1]) }

// PortMappings returns the port mappings and redirects that the namespace has, whoever wrote them.
func (d *Driver) PortMappings(ctx context.Context, namespace string) (out []PortMapping, err error) {
	defer d.locks.Lock(namespace)()
	c, err := netfilter.Open(namespace)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	l := netfilter.Layout{Table: NATTable}
	if there, err := c.HasTable(l); err != nil || !there {
		return nil, err
	}
	sets, err := c.GetSets(l.NFTable())
	if err != nil {
		return nil, fmt.Errorf("list sets of table %s: %w", l, err)
	}
	for _, set := range sets {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		for _, f := range netfilter.Families {
			at := 0
			switch set.Name {
			case forwardMap + f.Suffix:
			case redirectMap + f.Suffix:
				at = int(f.Bytes)
			default:
				continue
			}
			elements, err := c.GetSetElements(set)
			if err != nil {
				return nil, fmt.Errorf("list elements of %s in table %s: %w", set.Name, l, err)
			}
			for _, e := range elements {
				to, port, ok := f.ParseAddrPort(e.Val)
				if !ok || len(e.Key) != at+8 {
					continue
				}
				m := PortMapping{Protocol: lb.ProtocolOf(e.Key[at]), Port: portOf(e.Key[at+4:]),
					To: netip.AddrPortFrom(to, port), Name: e.Comment}
				if at > 0 {
					m.ListenAddr = addrOf(e.Key[:at])
				}
				out = append(out, m)
			}
		}
	}
	return out, nil
}
