package lb

// Eligible returns the backends that may get a new flow.
func (s Service) Eligible() []Backend {
	var out []Backend
	for _, b := range s.Backends {
		if !b.Draining {
			out = append(out, b)
		}
	}
	return out
}

// SlotsMax is the size above which Slots scales a weighted table down.
const SlotsMax = 1024

// Slots spreads the eligible backends of a canonical service over a table of equal slots, for kernels that pick a
// backend by number. Each backend has one slot. With an algorithm that uses weights, it has as many as its weight,
// after all weights are divided by their greatest common divisor, and the slots of heavy backends are interleaved
// with the others. A table above SlotsMax is scaled down, but every backend keeps at least one slot. A table of
// Maglev always has MaglevSlots.
func (s Service) Slots() []Backend {
	backends := s.Eligible()
	if len(backends) == 0 || s.Algorithm == RoundRobin || s.Algorithm == LeastConn {
		return backends
	}
	if s.Algorithm == Maglev {
		return maglev(backends)
	}
	shares, total := shares(backends)
	// In each round, every backend gains its share as credit, and the one with the most credit gets the slot and pays
	// the total. This interleaves the backends as evenly as possible.
	credit := make([]int, len(backends))
	out := make([]Backend, 0, total)
	for range total {
		best := 0
		for i := range credit {
			credit[i] += shares[i]
			if credit[i] > credit[best] {
				best = i
			}
		}
		credit[best] -= total
		out = append(out, backends[best])
	}
	return out
}

func shares(backends []Backend) (shares []int, total int) {
	divisor := 0
	for _, b := range backends {
		divisor = gcd(divisor, int(max(b.Weight, 1)))
	}
	for _, b := range backends {
		shares = append(shares, int(max(b.Weight, 1))/divisor)
		total += shares[len(shares)-1]
	}
	if total <= SlotsMax {
		return shares, total
	}
	scaled := 0
	for i := range shares {
		shares[i] = max(1, shares[i]*SlotsMax/total)
		scaled += shares[i]
	}
	return shares, scaled
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
