package resolver

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"shoal/control/api/labels"
	"shoal/dataplane/netpolicy"
)

// Policy restricts the external names that a task can resolve.
type Policy struct {
	// Patterns contains the allowed names, for labels.MatchHostPattern. The task may connect to their addresses.
	Patterns []string `json:",omitempty"`
	// AllNames is set if the task may resolve every name, because it may connect to every address.
	AllNames bool `json:",omitempty"`
	// Watch is set if other names are recorded but resolved.
	Watch bool `json:",omitempty"`
	// Excluded contains the addresses that no response can allow, in addition to loopback and link-local addresses.
	Excluded []netip.Prefix `json:",omitempty"`
	// Overlays contains the subnets of the task's networks. Only the task's namespace can reach a DNS server there.
	Overlays []netip.Prefix `json:",omitempty"`
	// Repairs changes after the daemon has restored the egress rules, whose sets may then be empty.
	Repairs int `json:",omitempty"`
}

// Lookups is what a restricted task has looked up.
type Lookups struct {
	// Denied counts the queries for unlisted names since the previous request.
	Denied []DeniedName `json:",omitempty"`
	// Names contains the names that recently resolved to each of the requested addresses.
	Names map[netip.Addr][]string `json:",omitempty"`
}

// DeniedName counts the queries for an unlisted name. Watch is set if they were resolved anyway.
type DeniedName struct {
	Name  string
	Watch bool `json:",omitempty"`
	Count uint64
}

// Limits of the state of one task.
const (
	maxAnswers     = 4096
	maxDeniedNames = 256
	maxNamesOfAddr = 16
)

// The TTL of a response and renewAfter together stay below netpolicy.ResolvedLifetime, so an address remains allowed
// for as long as a client may cache it.
const (
	maxTTL     = netpolicy.ResolvedLifetime / 2
	renewAfter = netpolicy.ResolvedLifetime / 4
)

// metadataServices contains the addresses of cloud metadata services that are not link-local.
var metadataServices = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"), netip.MustParseAddr("fd20:ce::254"), netip.MustParseAddr("100.100.100.200"),
}

// learner allows a task to reach addresses. netpolicy.Learner implements it.
type learner interface {
	Add(taskID, pattern string, addrs []netip.Addr, renew bool) error
}

// answer is one address of a name.
type answer struct {
	name string
	addr netip.Addr
}

// nameFilter implements server.Filter for one task.
type nameFilter struct {
	taskID  string
	learner learner

	mu     sync.Mutex
	policy Policy
	// answers contains the time at which the lifetime of each recent answer last started.
	answers map[answer]time.Time
	denied  map[DeniedName]uint64
}

func newNameFilter(taskID string, l learner) *nameFilter {
	return &nameFilter{taskID: taskID, learner: l, answers: map[answer]time.Time{}, denied: map[DeniedName]uint64{}}
}

// setPolicy replaces the policy. New and repaired patterns receive the addresses of recent answers, which the task may
// have cached or be connected to. After an error, the old policy still applies.
func (f *nameFilter) setPolicy(p Policy) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, pattern := range p.Patterns {
		if slices.Contains(f.policy.Patterns, pattern) && p.Repairs == f.policy.Repairs {
			continue
		}
		var addrs []netip.Addr
		for a := range f.answers {
			if matches(pattern, a.name) && p.mayLearn(a.addr) {
				addrs = append(addrs, a.addr)
			}
		}
		if err := f.learner.Add(f.taskID, pattern, addrs, false); err != nil {
			return err
		}
	}
	f.policy = p
	return nil
}

// matches rejects names with escapes, in which a dot can be part of a label.
func matches(pattern, name string) bool {
	return labels.MatchHostPattern(pattern, name) && !strings.Contains(name, `\`)
}

func (p Policy) mayLearn(addr netip.Addr) bool {
	return addr.IsGlobalUnicast() && !slices.Contains(metadataServices, addr) && !contains(p.Excluded, addr)
}

func contains(prefixes []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// Allow implements server.Filter.
func (f *nameFilter) Allow(name string, kind uint16) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.policy.AllNames || slices.ContainsFunc(f.policy.Patterns, func(p string) bool { return matches(p, name) }) {
		return true
	}
	// Many servers look up the name of each client, and work without the result.
	key := DeniedName{Name: name, Watch: f.policy.Watch}
	if _, known := f.denied[key]; kind != dns.TypePTR && (known || len(f.denied) < maxDeniedNames) {
		f.denied[key]++
	}
	return f.policy.Watch
}

// Learn implements server.Filter.
func (f *nameFilter) Learn(name string, addrs []netip.Addr) (time.Duration, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	addrs = slices.DeleteFunc(addrs, func(addr netip.Addr) bool { return !f.policy.mayLearn(addr) })
	now := time.Now()
	renew := slices.ContainsFunc(addrs,
		func(addr netip.Addr) bool { return now.Sub(f.answers[answer{name, addr}]) >= renewAfter })
	for _, pattern := range f.policy.Patterns {
		if matches(pattern, name) {
			if err := f.learner.Add(f.taskID, pattern, addrs, renew); err != nil {
				return 0, err
			}
		}
	}
	if renew {
		for _, addr := range addrs {
			f.answers[answer{name, addr}] = now
		}
	}
	if len(f.answers) > maxAnswers {
		newestFirst := func(a, b answer) int { return f.answers[b].Compare(f.answers[a]) }
		for _, a := range slices.SortedFunc(maps.Keys(f.answers), newestFirst)[maxAnswers/2:] {
			delete(f.answers, a)
		}
	}
	return maxTTL, nil
}

// isOutside reports whether a DNS server of the task is reached through the host. The task's own namespace cannot be
// used for such a server, because a rule that allowed it would let the task query the server directly.
func (f *nameFilter) isOutside(server netip.Addr) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !server.IsLoopback() && !server.IsUnspecified() && !contains(f.policy.Overlays, server)
}

// lookups returns the names of the addresses, and the denied names, which it then forgets.
func (f *nameFilter) lookups(addrs []netip.Addr) Lookups {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := Lookups{Names: map[netip.Addr][]string{}}
	for key, count := range f.denied {
		key.Count = count
		out.Denied = append(out.Denied, key)
	}
	clear(f.denied)
	slices.SortFunc(out.Denied, func(a, b DeniedName) int { return cmp.Compare(a.Name, b.Name) })
	if len(addrs) == 0 {
		return out
	}
	slices.SortFunc(addrs, netip.Addr.Compare)
	for a := range f.answers {
		_, wanted := slices.BinarySearchFunc(addrs, a.addr, netip.Addr.Compare)
		if wanted && len(out.Names[a.addr]) < maxNamesOfAddr {
			out.Names[a.addr] = append(out.Names[a.addr], a.name)
		}
	}
	return out
}
