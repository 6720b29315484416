package overview

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/labels"
)

const (
	// certificateGrace is how long a name may wait for its first certificate before that is reported.
	certificateGrace = 30 * time.Second
	// expiryShare selects the last part of a certificate's lifetime, in which its expiry is an error. That is 15 of 90
	// days. expiryWarningMax limits that time for certificates with a long lifetime.
	expiryShare      = 6
	expiryWarningMax = 21 * 24 * time.Hour
	// fullPercent is the share of used addresses at which the ingress network is reported.
	fullPercent = 80
)

// http reports the problems of the service's host names.
func (c *serviceCheck) http() {
	settings, compared := labels.HTTPOf(c.s.Spec.Labels), map[string]bool{c.s.ID: true}
	for _, name := range settings.Names() {
		if cert := c.view.Certificate(name); cert != nil && cert.UnusedSince.IsZero() {
			c.certificate(cert, settings.TLS)
			c.certificateWarnings(cert)
		}
		for _, other := range c.view.ServicesByHost(name) {
			if !compared[other.ID] {
				compared[other.ID] = true
				c.tlsConflict(name, settings.TLS, other)
			}
		}
	}
	if len(settings.Routes) == 0 {
		return
	}
	c.ReadsNodes = true
	if !slices.ContainsFunc(c.view.Nodes(), (*api.Node).RunsProxy) {
		c.add("/proxy", Problem{
			Severity: Error, Kind: KindUnreachable, Since: c.s.UpdatedAt, Title: "No node serves " + c.name,
			Reason: "every node has the label " + labels.HTTPNode + "=off",
			Advice: "Remove the label from a node: docker node update --label-rm " + labels.HTTPNode + " NODE",
		})
	}
}

func (c *serviceCheck) certificate(cert *api.Certificate, tls string) {
	p := Problem{Severity: Error, Kind: KindCertificate, Reason: cert.Error, Since: cert.UpdatedAt,
		Advice: "Fix the cause. Shoal tries again automatically. To try now, run: netctl http renew " + cert.Name}
	if strings.HasPrefix(tls, labels.TLSSecret) {
		p.Advice = "Store a new certificate in the secret that the label " + labels.HTTPTLS + " selects."
	}
	warning := min(cert.NotAfter.Sub(cert.NotBefore)/expiryShare, expiryWarningMax)
	switch {
	case len(cert.Chain) == 0 && cert.Error != "":
		p.Title = cert.Name + " has no certificate"
	case len(cert.Chain) == 0:
		if !c.passed(cert.CreatedAt.Add(certificateGrace)) {
			return
		}
		p.Severity, p.Title, p.Advice = Notice, cert.Name+" is waiting for its certificate", ""
	case c.passed(cert.NotAfter):
		p.Title, p.Since = "The certificate of "+cert.Name+" has expired", cert.NotAfter
	case c.passed(cert.NotAfter.Add(-warning)):
		p.Title = "The certificate of " + cert.Name + " expires on " + cert.NotAfter.UTC().Format(time.DateOnly)
	case cert.Error != "":
		p.Title = "The certificate of " + cert.Name + " could not be replaced"
	default:
		return
	}
	c.add("/"+cert.Name, p)
}

// certificateWarnings reports the problems that do not depend on the certificate's expiry.
func (c *serviceCheck) certificateWarnings(cert *api.Certificate) {
	if cert.Warning != "" { // a notice, because the clients may trust a root that the managers do not know
		c.add("/warning/"+cert.Name, Problem{Severity: Notice, Kind: KindCertificate, Since: cert.UpdatedAt,
			Title: "Clients may reject the certificate of " + cert.Name, Reason: cert.Warning})
	}
	if reason := cert.RevocationError(); reason != "" {
		c.add("/revocation/"+cert.Name, Problem{Severity: Error, Kind: KindCertificate, Since: cert.UpdatedAt,
			Title: "A certificate of " + cert.Name + " could not be revoked", Reason: reason,
			Advice: "Fix the cause. Shoal tries again automatically until that certificate expires."})
	}
}

// tlsConflict reports that the TLS setting of another service overrides the service's own setting.
func (c *serviceCheck) tlsConflict(name, own string, other *api.Service) {
	if theirs := labels.HTTPOf(other.Spec.Labels).TLS; api.PreferredTLS(own, theirs) != own {
		c.add("/conflict/"+other.ID, Problem{
			Severity: Error, Kind: KindCertificate, Since: c.s.UpdatedAt,
			Title:  fmt.Sprintf("The label %s=%s of %s has no effect", labels.HTTPTLS, own, c.name),
			Reason: fmt.Sprintf("service %s also serves %s, and uses %s", other.Spec.Name, name, theirs),
			Advice: "Use the same value on all services that share the host name.",
		})
	}
}

func (c *serviceCheck) notListeningForHTTP(count int, first *api.Task) {
	c.add("/listen", Problem{
		Severity: Error, Kind: KindUnreachable, Since: first.Status.Timestamp, TaskID: first.ID, Remedy: c.undo(first),
		Title:  c.some(count, "is not listening on its HTTP port", "are not listening on their HTTP port"),
		Reason: first.Status.Message,
		Advice: "In the label " + labels.HTTPHost + ".PORT, use the port on which the application listens. It must " +
			"listen on all addresses, not only on 127.0.0.1.",
	})
}

// OfIngress reports an ingress network that is running out of addresses.
func OfIngress(n *api.Network, subnets []alloc.Usage) (f Findings) {
	for _, ipv4 := range []bool{true, false} {
		var used, free float64
		for _, u := range subnets {
			if u.Subnet.Addr().Is4() == ipv4 {
				used, free = used+float64(u.InUse), free+float64(u.Free)
			}
		}
		if used == 0 || 100*used < fullPercent*(used+free) {
			continue
		}
		p := Problem{
			ID: string(KindAddresses) + "/" + n.ID, Severity: Error, Kind: KindAddresses,
			Title:  "The ingress network is nearly full",
			Reason: fmt.Sprintf("%.0f of %.0f addresses are in use", used, used+free),
			Advice: "Every task with a published port or a host name needs an address, and updates need spare " +
				"addresses. Add a subnet without downtime: netctl network extend-ingress",
		}
		if free == 0 {
			p.Title = "The ingress network is full"
		}
		return Findings{Problems: []Problem{p}}
	}
	return f
}
