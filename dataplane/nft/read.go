package nft

import (
	"context"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/binaryutil"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
)

// read returns what the namespace's table balances. If any part of the table differs from what the driver writes,
// balance is empty, and damaged has the table.
func read(ctx context.Context, namespace string) (balance lb.Desired, damaged *netfilter.Table, err error) {
	none := lb.Desired{Namespace: namespace}
	c, err := netfilter.Open(namespace)
	if err != nil {
		return none, nil, err
	}
	defer c.Close()
	have, err := c.Read(ctx, netfilter.Layout{Table: Table})
	if err != nil || !have.Exists {
		return none, nil, err
	}
	balance, err = lb.Desired{Namespace: namespace, Services: services(have),
		MasqueradeFrom: have.MasqueradeSources()}.Normalize()
	if err != nil || netfilter.Compare(have, wholeTable(balance)).Len() > 0 {
		return none, &have, nil // not a state that the driver writes
	}
	return balance, nil, nil
}

// services returns the services that the table's frontends, chains and maps describe, without those that it cannot
// parse.
func services(t netfilter.Table) (out []*lb.Service) {
	comments := map[string]string{}
	for _, ch := range t.Chains {
		if len(ch.Rules) > 0 {
			comments[ch.Name] = ch.Rules[0].Comment
		}
	}
	slots := slotsByService(t)
	for _, f := range netfilter.Families {
		for _, name := range []string{portFrontends + f.Suffix, anyFrontends + f.Suffix} {
			weights := weightsByFrontend(f, t.Elements[name+weightsSuffix])
			for _, e := range t.Elements[name] {
				front, ok := parseFrontend(f, e.Key)
				if !ok {
					continue
				}
				_, firstKey := groupOf(front)
				own := slots[slotRange{slotMapName(front), firstKey}]
				if s, ok := assemble(front, comments[objectName(front)], own, weights[front]); ok {
					out = append(out, &s)
				}
			}
		}
	}
	return out
}

// slotRange identifies the slots of one service.
type slotRange struct {
	slotMap  string
	firstKey uint32
}

// slotsByService splits the elements of all slot maps by service.
func slotsByService(t netfilter.Table) map[slotRange][]nftables.SetElement {
	out := map[slotRange][]nftables.SetElement{}
	for name, elements := range t.Elements {
		for _, e := range elements {
			if strings.HasPrefix(name, slotMapPrefix) && len(e.Key) == 4 {
				at := slotRange{name, binaryutil.NativeEndian.Uint32(e.Key) >> slotBits << slotBits}
				out[at] = append(out[at], e)
			}
		}
	}
	return out
}

// weightsByFrontend returns the backends in a weight map, without the elements that it cannot parse.
func weightsByFrontend(f netfilter.Family, elements []nftables.SetElement) map[lb.Frontend][]lb.Backend {
	out := map[lb.Frontend][]lb.Backend{}
	for _, e := range elements {
		split := int(f.Bytes)
		if len(e.Key) > 2*split {
			split += 8 // the protocol and the port
		}
		if len(e.Key) < split || len(e.Val) != 2 {
			continue
		}
		front, isFrontend := parseFrontend(f, e.Key[:split])
		addr, port, isBackend := f.ParseAddrPort(e.Key[split:])
		if weight := uint32(binaryutil.BigEndian.Uint16(e.Val)); isFrontend && isBackend {
			out[front] = append(out[front],
				lb.Backend{Addr: addr, Port: port, Weight: weight, Draining: weight == 0, Task: e.Comment})
		}
	}
	return out
}

// assemble returns the service that a chain's comment, its slots and its backends in the weight map describe.
func assemble(front lb.Frontend, comment string, slots []nftables.SetElement, weighted []lb.Backend) (
	lb.Service, bool) {
	s, ok := parseDescription(front, comment)
	if !ok {
		return s, false
	}
	s.Backends = slices.Clone(weighted)
	seen := map[string]bool{}
	for _, b := range weighted {
		seen[string(serverValue(b))] = true
	}
	for _, e := range slots {
		if seen[string(e.Val)] {
			continue
		}
		seen[string(e.Val)] = true
		addr, port, ok := netfilter.FamilyOf(front.Addr).ParseAddrPort(e.Val)
		if !ok {
			return s, false
		}
		s.Backends = append(s.Backends, lb.Backend{Addr: addr, Port: port, Task: e.Comment})
	}
	d, err := lb.Desired{Services: []*lb.Service{&s}}.Normalize()
	if err != nil {
		return s, false
	}
	return *d.Services[0], true
}
