package netview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/overview"
	"shoal/control/store"
)

// Elections is the node's part in the elections for floating addresses. addresses.Candidate implements it.
type Elections interface {
	// Status returns the node's current role for each address.
	Status() ([]api.AddressStatus, error)
}

// MountAddresses adds the route that lists the floating addresses. It is never forwarded to another node, which would
// not know the caller and would show a deployer the services of all stacks.
func MountAddresses(rt *wire.Router, sources func() *Sources) {
	rt.Handle(routes.AddressList,
		func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
			s := sources()
			if s == nil || s.Standalone {
				return errNoCluster
			}
			if s.CatchingUp { // the objects that the node has saved are newer
				s.Manager = nil
			}
			out := s.summarize(r.Context(), s.floatingAddresses())
			s.addServices(out.Addresses, access.CallerOf(r.Context()))
			return wire.WriteJSON(w, http.StatusOK, out)
		})
}

// Roles returns the node's current role for each floating address.
func (s *Sources) Roles() ([]api.AddressStatus, error) {
	if s.Elections == nil {
		return nil, nil
	}
	return s.Elections.Status()
}

// floatingAddresses returns the floating addresses, sorted by name.
func (s *Sources) floatingAddresses() []*api.Address {
	all := slices.Collect(maps.Values(s.Addresses))
	if s.Manager != nil { // the store has a new address before the agent does
		all = store.All[*api.Address](s.Manager)
	}
	slices.SortFunc(all, func(a, b *api.Address) int { return cmp.Compare(a.Spec.Name, b.Spec.Name) })
	return all
}

// summarize queries the nodes for their roles, because the stored reports are out of date during a failover and without
// quorum.
func (s *Sources) summarize(ctx context.Context, addresses []*api.Address) overview.Addresses {
	out := overview.Addresses{Addresses: []overview.Address{}}
	if len(addresses) == 0 {
		return out
	}
	ctx, cancel := context.WithTimeout(ctx, gatherTimeout)
	defer cancel()
	roles, others := map[string][]api.AddressStatus{}, s.others()
	if s.Peers != nil { // the summary lists the nodes that fail as unreachable
		roles, _ = ask[[]api.AddressStatus](ctx, s.Peers, others, routes.Elections.Path(), nil)
	}
	if own, err := s.Roles(); err != nil {
		out.Notes = append(out.Notes, "no data from "+s.node(s.NodeID)+": "+err.Error())
	} else {
		roles[s.NodeID] = own
	}
	nodes := slices.Collect(maps.Values(s.Nodes))
	if s.Manager != nil { // only managers have the stored reports
		nodes = s.Manager.Nodes()
	}
	if skipped := others[min(len(others), peersAtOnce):]; len(skipped) > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf("%d nodes were not queried: only managers show their last reports",
			len(skipped)))
		for _, n := range nodes {
			if _, found := slices.BinarySearch(skipped, n.ID); found && s.Manager != nil {
				roles[n.ID] = n.Addresses
			}
		}
	}
	for _, a := range addresses {
		reports := make([]overview.AddressReport, len(nodes))
		for i, n := range nodes {
			state := n.ReportedState
			current, responded := roles[n.ID]
			if responded {
				state.Addresses = current
			}
			reports[i] = overview.AddressReport{
				Node: n, AddressStatus: state.AddressStatus(a.ID), Unreachable: !responded}
		}
		out.Addresses = append(out.Addresses, overview.SummarizeAddress(a, reports))
	}
	return out
}

// addServices adds the services that are restricted to each address, if the caller may see them.
func (s *Sources) addServices(addresses []overview.Address, caller access.Caller) {
	if len(addresses) == 0 || s.Manager == nil && caller.Role == api.RoleDeployer {
		return
	}
	services := slices.Collect(maps.Values(s.Services))
	if s.Manager != nil {
		services = store.All[*api.Service](s.Manager)
	}
	byAddress := map[string][]string{}
	for _, service := range services {
		settings, _ := labels.Read(service.Spec.Labels) // the API has validated the labels
		for _, a := range addresses {
			isGateway := labels.GatewayOf(service.Spec.Labels) == labels.Gateway{Name: a.Name, Floating: true}
			if (isGateway || settings.PublishesAt(a.Name, a.Addrs)) && caller.Sees(s.Manager, api.KeyOf(service)) {
				byAddress[a.Name] = append(byAddress[a.Name], service.Spec.Name)
			}
		}
	}
	for i, a := range addresses {
		addresses[i].Services = slices.Sorted(slices.Values(byAddress[a.Name]))
	}
}
