package api

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shoal/control/api/labels"
)

// WildcardVersion is the ProtocolVersion since which nodes route wildcard host names and managers use DNS-01.
const WildcardVersion = labels.WildcardVersion

// DefaultDNSWait is the default of DNS01.Wait.
const DefaultDNSWait = 2 * time.Minute

// DNS01 configures the ACME challenge DNS-01. It is zero without a provider.
type DNS01 struct {
	Provider DNSProvider
	// Domains lists the domains whose exact host names use DNS-01 instead of HTTP-01.
	Domains []string `json:",omitempty"`
	// Wait is 0 for the default. Read it through MaxWait.
	Wait time.Duration `json:",omitempty"`
}

// DNSProvider is a service that creates and removes TXT records.
type DNSProvider struct {
	Name     string
	Endpoint string `json:",omitempty"`
	// Credentials are never sent to workers or API clients.
	Credentials string `json:",omitempty"`
}

// MaxWait returns how long the leader waits for the authoritative DNS servers to serve a record.
func (d DNS01) MaxWait() time.Duration { return cmp.Or(d.Wait, DefaultDNSWait) }

// Validates reports whether a host name uses DNS-01. No other challenge can validate a wildcard.
func (d DNS01) Validates(name string) bool {
	return labels.IsWildcard(name) ||
		slices.ContainsFunc(d.Domains, func(domain string) bool { return strings.HasSuffix("."+name, "."+domain) })
}

// TXTRecord is a record for DNS-01. Name and Zone end with a dot.
type TXTRecord struct{ Name, Zone, Value string }

// ChallengeRecord is a record that may exist at a provider. The leader stores it before creating the record, so that
// any later leader can remove the record.
type ChallengeRecord struct {
	TXTRecord
	// Provider is a copy of the setting, which can change before the record is removed.
	Provider DNSProvider
	// Order is the URL of the order that requires the record.
	Order   string
	Created time.Time
	// Error is the reason why the last attempt to remove the record failed.
	Error string `json:",omitempty"`
}

// RecordError returns why a challenge record of the name has not been removed, or "".
func (c *Certificate) RecordError() string {
	for _, r := range c.Records {
		if r.Error != "" {
			return r.Error
		}
	}
	return ""
}

// checkWildcardVersion rejects service labels with a wildcard host name while some node cannot parse them.
func checkWildcardVersion(set map[string]string, cluster *Cluster, nodes func() []*Node) error {
	if cluster.AgreedVersion().Nodes >= WildcardVersion ||
		!slices.ContainsFunc(labels.HTTPOf(set).Names(), labels.IsWildcard) {
		return nil
	}
	return Requirement{Feature: "wildcard host names", Plural: true, Since: WildcardVersion}.Check(cluster, nodes)
}

// checkWildcardOps applies checkWildcardVersion to every stored spec, because restoring a snapshot bypasses the
// validation of labels.
func checkWildcardOps(ops []Op, cluster *Cluster, nodes func() []*Node) error {
	for _, op := range ops {
		s, isService := op.Object.(*Service)
		if !isService || op.Action == ActionDelete {
			continue
		}
		err := cmp.Or(checkWildcardVersion(s.Spec.Labels, cluster, nodes),
			checkWildcardVersion(cmp.Or(s.PreviousSpec, &s.Spec).Labels, cluster, nodes))
		if err != nil {
			return err
		}
	}
	return nil
}
