package api

import "iter"

// PortRange is a range of port numbers that includes both ends.
type PortRange struct{ First, Last uint32 }

// The ranges from which Shoal allocates a published port when the user gives no number. They are the same as Docker's.
var (
	// IngressPorts are for the routing mesh.
	IngressPorts = PortRange{30000, 32767}
	// HostPorts are for host mode and standalone containers. It is the default ephemeral port range of Linux.
	HostPorts = PortRange{32768, 60999}
)

// Contains reports whether the port is in the range.
func (r PortRange) Contains(port uint32) bool { return r.First <= port && port <= r.Last }

// After yields each port of the range once, starting after the given port and wrapping around. If that port is outside
// the range, it starts at First. An allocator passes the port that it chose last, so that a released port is not reused
// immediately.
func (r PortRange) After(port uint32) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		next := port
		for range r.Last - r.First + 1 {
			next++
			if !r.Contains(next) {
				next = r.First
			}
			if !yield(next) {
				return
			}
		}
	}
}
