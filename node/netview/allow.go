//go:build linux

package netview

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/node/allowlist"
)

// maxSelected limits the sum of AllowEntry.Services in a response, which grows with the square of a network's services.
const maxSelected = 100_000

// MountAllow adds the routes that show the network policy of the cluster. They are never forwarded to another node,
// which would not know the caller and would show a deployer all stacks.
func MountAllow(rt *wire.Router, sources func() *Sources) {
	view := func(name string, show func(context.Context, *Sources, []policyService) any) {
		rt.Handle(http.MethodGet, "/shoal/allow/"+name,
			func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
				s := sources()
				switch {
				case s == nil || s.Alone:
					return errNoCluster
				case s.Manager == nil:
					return api.Errorf(api.Unavailable, "only managers know the network policy of all services: "+
						"run this command on a manager")
				}
				services, err := selectServices(s.Manager, access.CallerOf(r.Context()), r.URL.Query())
				if err != nil {
					return err
				}
				return wire.WriteJSON(w, http.StatusOK, show(r.Context(), s, services))
			})
	}
	view("rules", func(_ context.Context, s *Sources, services []policyService) any {
		return allowRules(s.Manager, services)
	})
	view("refused", func(ctx context.Context, s *Sources, services []policyService) any {
		return refusals(services, s.gatherDenials(ctx, services))
	})
	view("suggest", func(ctx context.Context, s *Sources, services []policyService) any {
		return suggestions(services, s.gatherDenials(ctx, services))
	})
}

// policyService is a service with everything that its policy depends on.
type policyService struct {
	allowlist.Service
	id       string
	overlays []*api.Network
}

// selectServices returns the services that the caller may see, sorted by name. The query can limit them to a stack, a
// service, or a name that is either.
func selectServices(v *store.View, caller access.Caller, q url.Values) (out []policyService, err error) {
	stack, service, name := q.Get("stack"), q.Get("service"), q.Get("name")
	for _, s := range v.Services() {
		ref := s.Ref()
		is := func(text string) bool { return text == "" || text == ref.Name || text == s.ID }
		if (stack == "" || stack == ref.Stack) && is(service) && (is(name) || name == ref.Stack) &&
			caller.Sees(v, api.KeyOf(s)) {
			out = append(out, newPolicyService(v, s))
		}
	}
	if name != "" && len(out) == 0 {
		return nil, api.Errorf(api.NotFound, "no such stack or service %.80q: use a name from netctl stack ls or "+
			"netctl service ls", name)
	}
	slices.SortFunc(out, func(a, b policyService) int { return cmp.Compare(a.Ref.Name, b.Ref.Name) })
	return out, nil
}

func overlaysOf(v *store.View, s *api.Service) (out []*api.Network) {
	for _, a := range s.Spec.TaskTemplate.Networks {
		if n := cmp.Or(v.Network(a.Target), v.NetworkByName(a.Target)); n != nil && !n.Predefined && !n.Spec.Ingress {
			out = append(out, n)
		}
	}
	slices.SortFunc(out, func(a, b *api.Network) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	return out
}

func newPolicyService(v *store.View, s *api.Service) policyService {
	p := policyService{id: s.ID, overlays: overlaysOf(v, s), Service: allowlist.Service{
		Ref: s.Ref(), Labels: s.Spec.Labels, Networks: map[string]map[string]string{}, Ports: s.Endpoint.Ports}}
	for _, n := range p.overlays {
		p.Networks[n.Spec.Name] = n.Spec.Labels
	}
	shares := map[labels.ServiceRef]bool{}
	p.SharesNetwork = func(ref labels.ServiceRef) bool {
		if _, known := shares[ref]; !known {
			other := v.ServiceByName(ref.Name)
			shares[ref] = other != nil && other.Ref() == ref &&
				slices.ContainsFunc(overlaysOf(v, other),
					func(n *api.Network) bool { return p.networkName(n.ID) != "" })
		}
		return shares[ref]
	}
	return p
}

// networkName returns the name of one of the service's overlay networks, and "" for every other network.
func (p policyService) networkName(id string) string {
	for _, n := range p.overlays {
		if n.ID == id {
			return n.Spec.Name
		}
	}
	return ""
}

func modeOf(watch bool) string {
	if watch {
		return labels.ModeWatch
	}
	return labels.ModeEnforce
}

func (p policyService) rule(direction string, policy *labels.AllowPolicy) AllowRule {
	return AllowRule{Service: p.Ref.Name, Stack: p.Ref.Stack, Direction: direction, Mode: modeOf(policy.Watch),
		Inherited: policy.Inherited, Entries: []AllowEntry{}}
}

// ruleLister builds the response of /shoal/allow/rules.
type ruleLister struct {
	AllowRules
	view *store.View
	// attached caches the services of each network by its ID.
	attached map[string][]labels.ServiceRef
	selected int
}

func allowRules(v *store.View, services []policyService) AllowRules {
	l := &ruleLister{AllowRules: AllowRules{Rules: []AllowRule{}}, view: v, attached: map[string][]labels.ServiceRef{}}
	for _, p := range services {
		overlays := l.overlayRules(p)
		if r, applies := publishedRule(p, len(overlays) > 0); applies {
			l.Rules = append(l.Rules, r)
		}
		l.Rules = append(l.Rules, overlays...)
		if policy := labels.EgressPolicy(p.Labels); policy != nil {
			r := p.rule(DirectionTo, policy)
			for _, e := range policy.Entries {
				r.Entries = append(r.Entries, AllowEntry{Entry: e.String()})
			}
			l.Rules = append(l.Rules, r)
		}
	}
	if l.selected > maxSelected {
		l.Notes = append(l.Notes, "some entries do not list their services: specify a stack or a service")
	}
	return l.AllowRules
}

// overlayRules returns a rule for each network on which the service is protected.
func (l *ruleLister) overlayRules(p policyService) (rules []AllowRule) {
	for _, n := range p.overlays {
		policy := labels.InboundPolicy(p.Labels, n.Spec.Labels)
		if policy == nil {
			continue
		}
		r := p.rule(DirectionFrom, policy)
		r.Network = n.Spec.Name
		if policy.Invalid {
			l.Notes = append(l.Notes, fmt.Sprintf("the label %s that applies to %s on network %s is invalid, and "+
				"allows nothing", labels.AllowFrom, p.Ref.Name, n.Spec.Name))
		}
		for _, e := range policy.Entries {
			if e.Kind == labels.PeerPrefix {
				continue
			}
			entry := AllowEntry{Entry: e.String(), Warning: l.warning(p, e, policy.Inherited, n)}
			if l.selected <= maxSelected {
				entry.Services = slices.DeleteFunc(l.clients(p, e, n),
					func(name string) bool { return name == p.Ref.Name })
				l.selected += len(entry.Services)
			}
			r.Entries = append(r.Entries, entry)
		}
		rules = append(rules, r)
	}
	return rules
}

// clients returns the names of the services on a network that an entry selects.
func (l *ruleLister) clients(p policyService, e labels.AllowEntry, n *api.Network) (names []string) {
	if l.attached[n.ID] == nil {
		for _, s := range l.view.ServicesByNetwork(n.ID) {
			l.attached[n.ID] = append(l.attached[n.ID], s.Ref())
		}
	}
	for _, client := range l.attached[n.ID] {
		if e.Selects(p.Ref, client, p.SharesNetwork) {
			names = append(names, client.Name)
		}
	}
	slices.Sort(names)
	return names
}

// warning says why an entry selects no client on any of the networks to which it applies. It does not say whether a
// service exists elsewhere, which a deployer must not learn.
func (l *ruleLister) warning(p policyService, e labels.AllowEntry, inherited bool, on *api.Network) string {
	networks := p.overlays
	if inherited {
		networks = []*api.Network{on}
	}
	switch {
	case e.Kind == labels.PeerAny:
	case e.Kind == labels.PeerContainers:
		if !slices.ContainsFunc(networks, func(n *api.Network) bool { return n.Spec.Attachable }) {
			return "standalone containers can join only attachable networks"
		}
	case e.Kind == labels.PeerOwnStack:
		if p.Ref.Stack == "" {
			return "the service is not part of a stack"
		}
	case !slices.ContainsFunc(networks, func(n *api.Network) bool { return len(l.clients(p, e, n)) > 0 }):
		return "no such service is on the network: check the name and the service's networks"
	}
	return ""
}

// publishedRule returns the rule for the clients of published ports. protected says whether the service has a rule for
// an overlay network.
func publishedRule(p policyService, protected bool) (r AllowRule, applies bool) {
	own := labels.InboundPolicy(p.Labels, nil)
	policy := cmp.Or(own, &labels.AllowPolicy{})
	r = p.rule(DirectionFrom, policy)
	if !policy.RestrictsPublishedPorts() {
		if len(p.Ports) == 0 { // a label that protects no network is listed too
			return r, own != nil && !protected
		}
		r.Open, r.Entries = true, []AllowEntry{{Entry: string(labels.PeerAny)}}
		return r, own != nil || protected
	}
	for _, e := range policy.Entries {
		if e.Kind != labels.PeerAny && e.Kind != labels.PeerPrefix {
			continue
		}
		entry := AllowEntry{Entry: e.String()}
		switch {
		case p.CoversPublishedPort(e):
		case e.Kind == labels.PeerAny:
			continue
		default:
			entry.Warning = "addresses apply only to published ports, and the entry covers no target port"
		}
		r.Entries = append(r.Entries, entry)
	}
	return r, true
}
