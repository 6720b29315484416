package dockerapi

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
)

const (
	scopeSwarm    = api.ScopeSwarm
	driverOverlay = "overlay"
)

func (a *API) mountNetworks(rt *wire.Router) {
	rt.Handle(routes.NetworkList, a.listNetworks)
	rt.Handle(routes.NetworkInspect, a.inspectNetwork)
	rt.Handle(routes.NetworkCreate, a.createNetwork)
	rt.Handle(routes.NetworkRemove, a.removeNetwork)
	rt.Handle(routes.NetworkPrune, a.pruneNetworks)
}

// nodeNetworkNames are the names of the networks that every node has.
var nodeNetworkNames = []string{network.NetworkBridge, network.NetworkHost, network.NetworkNone, network.NetworkDefault}

// networks returns this node's own networks and, on a manager, the cluster's.
func (a *API) networks() []network.Inspect { return a.networksLike("") }

// networksLike is networks without those of the cluster that ref cannot mean, since there may be thousands.
func (a *API) networksLike(ref string) []network.Inspect {
	var all []network.Inspect
	if a.cfg.LocalNetworks != nil {
		for _, n := range a.cfg.LocalNetworks.List() {
			if n.Containers == nil {
				n.Containers = map[string]network.EndpointResource{}
			}
			all = append(all, n)
		}
	}
	if notManager(a.cfg.Lifecycle.Info()) == nil {
		for _, n := range a.store().View().Networks() {
			if !n.Predefined && (n.Spec.Name == ref || strings.HasPrefix(n.ID, ref)) {
				all = append(all, showNetwork(n))
			}
		}
	}
	slices.SortFunc(all, func(x, y network.Inspect) int {
		return cmp.Or(strings.Compare(x.Name, y.Name), strings.Compare(x.ID, y.ID))
	})
	return all
}

// ShowAssigned returns a worker's view of the cluster's networks: those that were assigned to it, with its own tasks
// on them.
func ShowAssigned(networks []*api.Network, tasks []*api.Task) []network.Inspect {
	var out []network.Inspect
	for _, n := range networks {
		if n.Predefined || n.Removed {
			continue
		}
		shown := showNetwork(n)
		for _, t := range tasks {
			if _, on := addressIn(t, n.ID); on {
				addContainer(&shown, t, n.ID)
			}
		}
		out = append(out, shown)
	}
	return out
}

// showNetwork returns the network in the form that inspect shows, without its users.
func showNetwork(n *api.Network) network.Inspect {
	out := network.Inspect{Containers: map[string]network.EndpointResource{}}
	out.Network = network.Network{
		Name: n.Spec.Name, ID: n.ID, Created: n.CreatedAt, Scope: scopeSwarm,
		Driver: driverOverlay, EnableIPv4: !n.NoIPv4, EnableIPv6: n.Spec.IPv6Enabled,
		IPAM:     network.IPAM{Driver: "default", Config: []network.IPAMConfig{}},
		Internal: n.Spec.Internal, Attachable: n.Spec.Attachable, Ingress: n.Spec.Ingress,
		Options: map[string]string{}, Labels: nonNil(n.Spec.Labels),
	}
	if d := n.Spec.DriverConfiguration; d != nil {
		out.Driver, out.Options = cmp.Or(d.Name, driverOverlay), nonNil(d.Options)
	}
	if n.DriverState.Name != "" {
		out.Driver, out.Options = n.DriverState.Name, nonNil(n.DriverState.Options)
	}
	out.ConfigFrom = *cmp.Or(n.Spec.ConfigFrom, &network.ConfigReference{})
	ipam := cmp.Or(n.IPAMOptions, n.Spec.IPAMOptions)
	if ipam == nil {
		return out
	}
	out.IPAM.Driver, out.IPAM.Options = cmp.Or(ipam.Driver.Name, "default"), ipam.Driver.Options
	for _, c := range ipam.Configs {
		shown := network.IPAMConfig{Subnet: c.Subnet, IPRange: c.Range, Gateway: c.Gateway}
		for name, addr := range n.Reserved {
			if c.Subnet.Contains(addr) {
				if shown.AuxAddress == nil {
					shown.AuxAddress = map[string]netip.Addr{}
				}
				shown.AuxAddress[name] = addr
			}
		}
		out.IPAM.Config = append(out.IPAM.Config, shown)
	}
	return out
}

func (a *API) listNetworks(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	f, err := wire.ParseFilters(r, "driver", "id", "label", "name", "scope", "type", "dangling")
	if err != nil {
		return err
	}
	dangling, useDangling, err := f.Bool("dangling")
	if err != nil {
		return err
	}
	for _, t := range f["type"] {
		if t != "builtin" && t != "custom" {
			return api.Errorf(api.Invalid, "invalid filter: 'type'='%s'", t)
		}
	}
	named, identified, old := f.Expressions("name"), f.Expressions("id"), wire.VersionOf(r).Less(plainSummaries)
	out := []any{}
	caller, v := access.CallerOf(r.Context()), a.store().View()
	for _, n := range a.networks() {
		if !caller.Sees(v, api.Key{Kind: api.KindNetwork, ID: n.ID}) {
			continue
		}
		if named(n.Name) && identified(n.ID) && networkFits(f, n) && (!useDangling || a.dangling(n) == dangling) {
			out = append(out, summaryOf(n, old))
		}
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

// plainSummaries is the first API version whose list of networks has no field for their containers. In older ones that
// is always there and empty: only inspect says who is on a network.
var plainSummaries = wire.Version{Major: 1, Minor: 52}

func summaryOf(n network.Inspect, old bool) any {
	if old {
		return network.Inspect{Network: n.Network, Containers: map[string]network.EndpointResource{}}
	}
	return network.Summary{Network: n.Network}
}

func networkFits(f wire.Filters, n network.Inspect) bool {
	kind := "custom"
	if slices.Contains(nodeNetworkNames, n.Name) {
		kind = "builtin"
	}
	return f.Exact("driver", n.Driver) &&
		f.Labels("label", n.Labels) &&
		f.Exact("scope", n.Scope) &&
		f.Exact("type", kind)
}

// dangling reports whether no service, task or container uses the network. A worker has only networks that are in
// use.
func (a *API) dangling(n network.Inspect) bool {
	if n.Scope != scopeSwarm {
		return !slices.Contains(nodeNetworkNames, n.Name) && len(n.Containers) == 0
	}
	if notManager(a.cfg.Lifecycle.Info()) != nil {
		return false
	}
	v := a.store().View()
	stored := v.Network(n.ID)
	if stored == nil { // removed meanwhile
		return true
	}
	_, err := checkUnused(access.Admin(access.Root), v, stored)
	return err == nil
}

// statusOfNetworks is the first API version whose clients always want to know how many addresses are in use.
var statusOfNetworks = wire.Version{Major: 1, Minor: 52}

func (a *API) inspectNetwork(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	verbose, err := wire.StrictBool(r, "verbose")
	if err != nil {
		return err
	}
	scope := r.URL.Query().Get("scope")
	n, err := pickNetwork(a.networksLike(vars["id"]), vars["id"], scope)
	if api.KindOf(err) == api.NotFound && scope == scopeSwarm && notManager(a.cfg.Lifecycle.Info()) == nil {
		if own, missing := pickNetwork(a.networksLike(vars["id"]), vars["id"], api.ScopeLocal); missing == nil {
			flag := "--driver overlay"
			if api.HasParent(own.Driver) || own.ConfigOnly {
				flag = "--scope swarm"
			}
			err = api.Errorf(api.NotFound, "%w in the swarm: the %s network with that name is local to this node, "+
				"and services require a network created with %s", err, own.Driver, flag)
		}
		n, err = inspectNodeNetwork(vars["id"], err)
	}
	if err != nil {
		return err
	}
	if n.Scope == scopeSwarm {
		v := a.store().View()
		describeUse(access.CallerOf(r.Context()), v, &n, a.cfg.Lifecycle.Info().NodeID, verbose)
		if verbose || !wire.VersionOf(r).Less(statusOfNetworks) {
			describeAddresses(v, &n)
		}
	}
	return wire.WriteJSON(w, http.StatusOK, n)
}

// pickNetwork returns the network that a user means by ref, as api.Pick describes. A cluster network takes precedence
// over a node's own one of the same name. scope may be "" for any.
func pickNetwork(all []network.Inspect, ref, scope string) (network.Inspect, error) {
	look := func(fits func(network.Inspect) bool) (found []network.Inspect) {
		for _, n := range all {
			if (scope == "" || n.Scope == scope) && fits(n) {
				found = append(found, n)
			}
		}
		return found
	}
	named := look(func(n network.Inspect) bool { return n.Name == ref })
	if i := slices.IndexFunc(named, func(n network.Inspect) bool { return n.Scope == scopeSwarm }); i >= 0 {
		named = named[i : i+1]
	}
	return api.Pick("network", ref, look(func(n network.Inspect) bool { return n.ID == ref }), named,
		look(func(n network.Inspect) bool { return strings.HasPrefix(n.ID, ref) }))
}
