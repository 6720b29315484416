package overview

import (
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/orchestrate"
)

const (
	// joinTimeout is how long a node may take to join an election before the lack of a holder is an error.
	joinTimeout = 10 * time.Second
	// splitTimeout is how long two nodes may claim an address. It exceeds the time in which the managers declare a
	// failed holder down, even if that node was the leader.
	splitTimeout = time.Minute
)

// OfAddress returns the problems of a floating address, according to the reports that the managers have stored.
func OfAddress(now time.Time, address *api.Address, nodes []*api.Node) Findings {
	f := Findings{now: now}
	reports := make([]AddressReport, len(nodes))
	var joining time.Time
	for i, n := range nodes {
		reports[i] = AddressReport{n, n.AddressStatus(address.ID), orchestrate.Down(n)}
		if reports[i].undecided() {
			joining = slices.MaxFunc([]time.Time{joining, address.CreatedAt, n.UpdatedAt}, time.Time.Compare)
		}
	}
	a := SummarizeAddress(address, reports)
	add := func(key string, p Problem) {
		p.ID, p.Kind = string(KindFloatingAddress)+"/"+a.ID+"/"+key, KindFloatingAddress
		f.Problems = append(f.Problems, p)
	}
	settled := f.passed(joining.Add(joinTimeout))
	switch {
	case a.Conflict != "":
		add("conflict", a.Failure())
	case len(a.Candidates) == 0 && settled:
		add("holder", a.Failure())
	case len(a.OtherHolders) > 0 && f.passed(a.Since.Add(splitTimeout)):
		add("split", a.Failure())
	case a.ForeignHolder() != "" && settled:
		a.Conflict = a.ForeignHolder()
		add("conflict", a.Failure())
	case a.HolderID == "": // a backup is taking over
	case !slices.ContainsFunc(a.Candidates, func(c Candidate) bool { return c.Degraded == "" }) && settled:
		holder := slices.IndexFunc(a.Candidates, func(c Candidate) bool { return c.Node == a.Holder })
		add("degraded", Problem{
			Severity: Notice, NodeID: a.HolderID, Title: "The floating address " + a.Name + " is on a degraded node",
			Reason: a.Holder + ": " + a.Candidates[holder].Degraded,
			Advice: "The address moves when a healthy node is eligible. Run netctl address ls to list the candidates.",
		})
	case len(a.Candidates) == 1 && len(nodes) > 1 && settled:
		add("backup", Problem{
			Severity: Notice, NodeID: a.HolderID, Title: "The floating address " + a.Name + " has no backup node",
			Reason: a.WhyIneligible(),
			Advice: "The address is unreachable if " + a.Holder + " fails. " + eligibleAdvice,
		})
	}
	return f
}

const eligibleAdvice = "A node is eligible if it has an interface in the subnet of the address and satisfies the " +
	"constraints."

const multicastAdvice = "Check that the switch or hypervisor forwards multicast between the nodes (IP protocol 112 " +
	"to 224.0.0.18 or ff02::12)."

// HolderAdvice explains a conflict of an address that a node holds. A node that receives no advertisements reports the
// holder as a foreign machine.
func (a Address) HolderAdvice() string {
	return "That machine may also be the holder, " + a.Holder + ". " + multicastAdvice
}

// Failure describes an address that has several holders, a conflict, or else no holder.
func (a Address) Failure() Problem {
	p := Problem{Severity: Error}
	recreate := "run netctl address rm " + a.Name + " and create it again."
	switch {
	case len(a.OtherHolders) > 0:
		p.Title, p.Since = "Several nodes hold the floating address "+a.Name, a.Since
		p.Reason = abridge(append([]string{a.Holder}, a.OtherHolders...), len(a.OtherHolders)+1) +
			" do not receive each other's VRRP advertisements"
		p.Advice = multicastAdvice + " If the nodes are on different links, select one link with --constraint."
	case a.Conflict != "":
		p.Title, p.Reason = "The floating address "+a.Name+" conflicts with another machine", a.Conflict
		p.Advice = "To change the address or its VRID, " + recreate
		if a.HolderID != "" {
			p.Advice += " " + a.HolderAdvice()
		}
	default:
		p.Title, p.Reason = "No node holds the floating address "+a.Name, a.WhyIneligible()
		p.Advice = eligibleAdvice + " To change the address or its constraints, " + recreate
	}
	return p
}
