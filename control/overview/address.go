package overview

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"shoal/control/api"
)

const (
	// namesShown limits the host names in a NodeGroup and in a sentence.
	namesShown = 8
	// groupsShown limits the reasons in Address.Ineligible. One further group counts the remaining nodes.
	groupsShown = 8
)

// AddressUnreachable is the state of a node whose current role in an election is unknown.
const AddressUnreachable api.AddressState = "unreachable"

// Addresses is the response of GET /shoal/addresses.
type Addresses struct {
	Addresses []Address
	Notes     []string `json:",omitempty"`
}

// Address summarizes the election for a floating address. It names nodes by their host names.
type Address struct {
	ID          string
	Name        string
	Addrs       []netip.Addr
	VRID        uint8
	Constraints []string `json:",omitempty"`
	// Holder is empty if no node holds the address. It is an IP address if the backups follow an unknown machine.
	Holder   string
	HolderID string `json:",omitempty"`
	// Since is the time of the takeover, by the holder's clock.
	Since time.Time `json:",omitzero"`
	// OtherHolders lists the nodes that also claim the address, but took it earlier.
	OtherHolders []string `json:",omitempty"`
	// Conflict describes another machine that uses the address or its VRID.
	Conflict string `json:",omitempty"`
	MovingTo string `json:",omitempty"`
	// Candidates contains the holder and the backups.
	Candidates []Candidate `json:",omitempty"`
	// Ineligible contains all other nodes.
	Ineligible []NodeGroup `json:",omitempty"`
	// Services lists the services that restrict ports to the address or send from it. SummarizeAddress does not set it.
	Services []string `json:",omitempty"`
}

// Candidate is a node that takes part in an election.
type Candidate struct {
	Node string
	Link string `json:",omitempty"`
	// Degraded says why the node holds the address only if no healthy candidate does.
	Degraded string `json:",omitempty"`
}

// NodeGroup contains the nodes that cannot hold an address for the same reason.
type NodeGroup struct {
	State  api.AddressState
	Reason string
	// Nodes contains the first names of Count nodes.
	Nodes []string
	Count int
}

// AddressReport is what is known about one node's role for an address.
type AddressReport struct {
	Node *api.Node
	api.AddressStatus
	// Unreachable is set if the status is out of date. The VRRP process of the node may still be running.
	Unreachable bool
}

func (r AddressReport) hostname() string { return cmp.Or(r.Node.Description.Hostname, r.Node.ID) }

func (r AddressReport) is(state api.AddressState) bool { return !r.Unreachable && r.State == state }

// undecided reports whether the node is about to join the election, or to find out why it cannot.
func (r AddressReport) undecided() bool { return r.is("") || r.is(api.AddressProbing) }

// SummarizeAddress combines the reports of all nodes. It sorts reports.
func SummarizeAddress(a *api.Address, reports []AddressReport) Address {
	slices.SortFunc(reports, func(x, y AddressReport) int {
		return cmp.Or(cmp.Compare(x.hostname(), y.hostname()), cmp.Compare(x.Node.ID, y.Node.ID))
	})
	out := Address{ID: a.ID, Name: a.Spec.Name, Addrs: a.Spec.Addrs, VRID: a.Spec.VRID, Constraints: a.Spec.Constraints}
	out.findHolder(reports)
	for _, r := range reports {
		holds := r.Node.ID == out.HolderID
		if r.Node.ID == a.Move.NodeID && !holds {
			out.MovingTo = r.hostname()
		}
		if r.Reason != "" && (r.is(api.AddressHolder) || r.is(api.AddressBackup) || r.is(api.AddressConflict)) {
			out.Conflict = cmp.Or(out.Conflict, r.Reason)
		}
		if r.is(api.AddressHolder) && !holds {
			out.OtherHolders = append(out.OtherHolders, r.hostname())
		}
		switch {
		case r.is(api.AddressHolder), r.is(api.AddressBackup):
			out.Candidates = append(out.Candidates, Candidate{r.hostname(), r.Link, r.Degraded})
		case holds:
			out.Candidates = append(out.Candidates, Candidate{r.hostname(), r.Link, "shoald does not respond"})
		case r.Unreachable:
			out.addIneligible(r.hostname(), AddressUnreachable, "the node is unreachable")
		case r.undecided():
			out.addIneligible(r.hostname(), api.AddressProbing, "the node has not joined the election yet")
		default:
			out.addIneligible(r.hostname(), r.State, r.Reason)
		}
	}
	if len(out.OtherHolders) > 0 { // the holders report each other as foreign machines
		out.Conflict = ""
	}
	return out
}

// findHolder prefers the newest takeover, because the report of a failed holder counts until its node is declared down.
// If no node claims the address, the backups may still receive advertisements from a node whose daemon is down.
func (a *Address) findHolder(reports []AddressReport) {
	var advertiser netip.Addr
	for _, r := range reports {
		if r.is(api.AddressHolder) && (a.HolderID == "" || r.Since.After(a.Since)) {
			a.Holder, a.HolderID, a.Since = r.hostname(), r.Node.ID, r.Since
		} else if r.is(api.AddressBackup) {
			advertiser = cmp.Or(advertiser, r.Holder)
		}
	}
	if a.HolderID != "" || !advertiser.IsValid() {
		return
	}
	at := slices.IndexFunc(reports, func(r AddressReport) bool {
		return r.Source == advertiser || r.Node.DataPathAddr.Unmap() == advertiser
	})
	if at < 0 {
		a.Holder = advertiser.String()
	} else if r := reports[at]; r.Unreachable || r.undecided() {
		a.Holder, a.HolderID = r.hostname(), r.Node.ID
	}
}

func (a *Address) addIneligible(hostname string, state api.AddressState, reason string) {
	at := slices.IndexFunc(a.Ineligible, func(g NodeGroup) bool { return g.State == state && g.Reason == reason })
	if at < 0 {
		at = min(len(a.Ineligible), groupsShown)
	}
	if at == len(a.Ineligible) {
		if at == groupsShown {
			state, reason = api.AddressIneligible, "other reasons"
		}
		a.Ineligible = append(a.Ineligible, NodeGroup{State: state, Reason: reason})
	}
	g := &a.Ineligible[at]
	g.Count++
	if g.Count <= namesShown {
		g.Nodes = append(g.Nodes, hostname)
	}
}

// ForeignHolder describes the machine outside the cluster that the backups follow, or returns "". Only a cluster with
// nodes of protocol version 4 follows such a machine.
func (a Address) ForeignHolder() string {
	if a.HolderID != "" || a.Holder == "" {
		return ""
	}
	return "the machine " + a.Holder + " is not in this cluster, but advertises the same address and VRID"
}

// Undecided reports whether a node has yet to join the election, or the candidates have yet to agree on one holder.
func (a Address) Undecided() bool {
	return a.Holder == "" && len(a.Candidates) > 0 || len(a.OtherHolders) > 0 ||
		slices.ContainsFunc(a.Ineligible, func(g NodeGroup) bool { return g.State == api.AddressProbing })
}

// CandidateNames lists the first candidates, and marks the degraded candidates.
func (a Address) CandidateNames() string {
	var names []string
	for _, c := range a.Candidates {
		if c.Degraded != "" {
			c.Node += " (degraded)"
		}
		names = append(names, c.Node)
	}
	return abridge(names, len(names))
}

// WhyIneligible lists the groups of ineligible nodes in one line.
func (a Address) WhyIneligible() string {
	var groups []string
	for _, g := range a.Ineligible {
		groups = append(groups, g.String())
	}
	return strings.Join(groups, "; ")
}

// String returns the nodes and their reason.
func (g NodeGroup) String() string { return abridge(g.Nodes, g.Count) + ": " + g.Reason }

func abridge(names []string, count int) string {
	names = names[:min(len(names), namesShown)]
	if more := count - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}
