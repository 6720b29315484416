package plan

import (
	"encoding/binary"
	"maps"
	"slices"

	"shoal/dataplane/ruleset"
)

const (
	// clientPortsMax bounds the ports of clients that one published port leaves to the kernel, and boundsMax those at
	// which rules begin or cease to match.
	clientPortsMax = 2048
	boundsMax      = 32
)

// clientPorts returns the ports of clients for which a rule matches. bounds are those of portBounds. ok is false if the
// ports are too many, or no rule names any: then the rule matches for all.
func clientPorts(bounds []int, matches func(clientPort []byte) bool) (ports []uint16, ok bool) {
	if len(bounds) < 2 || len(bounds) > boundsMax {
		return nil, false
	}
	for i, low := range bounds {
		if !matches(ruleset.Port(uint16(low))) {
			continue
		}
		next := 1 << 16
		if i+1 < len(bounds) {
			next = bounds[i+1]
		}
		if len(ports)+next-low > clientPortsMax {
			return nil, false
		}
		for ; low < next; low++ {
			ports = append(ports, uint16(low))
		}
	}
	return ports, true
}

// portBounds returns the ports at which some rule may begin or cease to match, in order, with 0. It returns none if
// a rule compares ports in another way.
func portBounds(chains []ruleset.Chain) []int {
	changes := map[int]bool{0: true}
	for _, c := range chains {
		for _, rule := range c.Rules {
			for _, when := range rule.If {
				if when.Field != ruleset.SourcePort && when.Field != ruleset.DestPort &&
					when.Field != ruleset.EntryPort {
					continue
				}
				if when.Mask != nil || slices.ContainsFunc(when.In, isPartial) {
					return nil
				}
				for _, in := range when.In {
					if len(in.Low) == 2 {
						changes[int(binary.BigEndian.Uint16(in.Low))] = true
					}
					if len(in.High) == 2 {
						changes[int(binary.BigEndian.Uint16(in.High))+1] = true
					}
				}
			}
		}
	}
	delete(changes, 1<<16)
	return slices.Sorted(maps.Keys(changes))
}

// isPartial reports whether a range is about the first byte of a port alone.
func isPartial(r ruleset.Range) bool { return len(r.Low) == 1 || len(r.High) == 1 }

// likePort returns the lowest port that all rules treat as they treat the given one. bounds are those of portBounds.
func likePort(bounds []int, port uint16) uint16 {
	at, found := slices.BinarySearch(bounds, int(port))
	if found || at == 0 {
		return port
	}
	return uint16(bounds[at-1])
}
