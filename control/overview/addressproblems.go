package overview

import (
	"slices"
	"time"

	"shoal/control/api"
	"shoal/control/api/problem"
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
		p.ID = string(p.Kind) + "/" + a.ID + "/" + key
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
		add("degraded", Problem{Code: problem.AddressDegraded, NodeID: a.HolderID,
			Reason: a.Holder + ": " + a.Candidates[holder].Degraded}.described(a.args()))
	case len(a.Candidates) == 1 && len(nodes) > 1 && settled:
		add("backup", Problem{Code: problem.AddressWithoutBackup, NodeID: a.HolderID,
			Reason: a.WhyIneligible()}.described(a.args()))
	}
	return f
}

func (a Address) args() problem.Args { return problem.Args{"address": a.Name, "node": a.Holder} }

// HolderAdvice explains a conflict of an address that a node holds.
func (a Address) HolderAdvice() string {
	return a.args().Expand(problem.Lookup(problem.CauseMulticast).Advice)
}

// Failure describes an address that has several holders, a conflict, or else no holder.
func (a Address) Failure() Problem {
	var p Problem
	switch {
	case len(a.OtherHolders) > 0:
		p.Code, p.Since = problem.AddressSplit, a.Since
		p.Reason = abridge(append([]string{a.Holder}, a.OtherHolders...), len(a.OtherHolders)+1) +
			" do not receive each other's VRRP advertisements"
	case a.Conflict != "":
		p.Code, p.Reason = problem.AddressConflict, a.Conflict
		if a.HolderID != "" {
			p.Cause = problem.CauseMulticast
		}
	default:
		p.Code, p.Reason = problem.AddressWithoutHolder, a.WhyIneligible()
	}
	return p.described(a.args())
}
