package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

func (a *API) createNetwork(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var req network.CreateRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	if err := a.resolveConfig(&req); err != nil {
		return err
	}
	if req.ConfigOnly {
		req.Driver = api.DriverConfigOnly
	} else if !api.HasParent(req.Driver) && a.isForBridge(req) {
		req.Driver = api.DriverBridge
	}
	spec, err := networkSpec(req)
	if err != nil {
		return err
	}
	// The node's own networks are made without a proposal, so checkedProposer does not see them.
	if err := access.CallerOf(r.Context()).CheckNewNetwork(spec); err != nil {
		return err
	}
	if isForNode(req) && a.cfg.LocalNetworks != nil {
		n := &api.Network{NoIPv4: withoutIPv4(req), Reserved: reservedAddresses(req)}
		n.Spec = *spec
		id, err := a.createBridge(r.Context(), n)
		if err != nil {
			return err
		}
		return wire.WriteJSON(w, http.StatusCreated, network.CreateResponse{ID: id, Warning: createWarning(req)})
	}
	// Docker answers this with status 403 here, and with 503 on all other routes.
	if err := notManager(a.cfg.Lifecycle.Info()); err != nil {
		return api.Errorf(api.Forbidden, "%w", err)
	}
	if slices.ContainsFunc(a.networksLike(req.Name), func(n network.Inspect) bool { return n.Name == req.Name }) {
		return api.Errorf(api.Conflict, "network with name %s already exists", req.Name)
	}
	id := api.NewID()
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		n := &api.Network{}
		n.ID, n.Spec, n.NoIPv4, n.Reserved = id, *spec, withoutIPv4(req), reservedAddresses(req)
		if err := checkNewNetwork(v, n); err != nil {
			return nil, err
		}
		return []api.Op{api.Create(n)}, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusCreated, network.CreateResponse{ID: id, Warning: createWarning(req)})
}

// isForNode reports whether a request whose driver is resolved is for a network of one node.
func isForNode(req network.CreateRequest) bool {
	return req.ConfigOnly || api.IsLocalDriver(req.Driver) && !isForLAN(req)
}

// createWarning returns a warning about an option that was accepted but does not have its full effect, "" without
// one.
func createWarning(req network.CreateRequest) string {
	if isForLAN(req) && !req.IPAM.Config[0].IPRange.IsValid() {
		return "the network has no --ip-range, so tasks without a static address can receive addresses that your " +
			"DHCP server also assigns"
	}
	if req.IPAM != nil && len(req.IPAM.Options) > 0 {
		return "the default IPAM driver has no options: they are stored and have no effect"
	}
	if vnis := req.Options[api.VNIOption]; strings.Contains(vnis, ",") {
		return "a network uses one VXLAN identifier for all subnets: only the first of " + vnis + " is used"
	}
	return ""
}

// reservedAddresses returns the auxiliary addresses of all subnets.
func reservedAddresses(req network.CreateRequest) map[string]netip.Addr {
	if req.IPAM == nil {
		return nil
	}
	var all map[string]netip.Addr
	for _, c := range req.IPAM.Config {
		for name, addr := range c.AuxAddress {
			if all == nil {
				all = map[string]netip.Addr{}
			}
			all[name] = addr
		}
	}
	return all
}

// networkSpec turns a request into the spec of a cluster network, or refuses it.
func networkSpec(req network.CreateRequest) (*swarm.NetworkSpec, error) {
	if slices.Contains(nodeNetworkNames, req.Name) {
		return nil, api.Errorf(api.Forbidden, "%s is a pre-defined network and cannot be created", req.Name)
	}
	if err := checkRequest(req); err != nil {
		return nil, err
	}
	spec := &swarm.NetworkSpec{
		Annotations:         swarm.Annotations{Name: req.Name, Labels: req.Labels},
		DriverConfiguration: &swarm.Driver{Name: cmp.Or(req.Driver, driverOverlay), Options: req.Options},
		IPv6Enabled:         wantsIPv6(req),
		Internal:            req.Internal, Attachable: req.Attachable || isForContainers(req), Ingress: req.Ingress,
		Scope: scopeSwarm,
	}
	if isForNode(req) {
		spec.Scope = api.ScopeLocal
	}
	if configFrom(req) != "" {
		spec.ConfigFrom = req.ConfigFrom
	}
	if err := validate.Change(validate.NetworkLabelRules, spec); err != nil {
		return nil, err
	}
	if req.IPAM == nil {
		return spec, nil
	}
	spec.IPAMOptions = &swarm.IPAMOptions{
		Driver: swarm.Driver{Name: cmp.Or(req.IPAM.Driver, "default"), Options: req.IPAM.Options},
	}
	for _, c := range req.IPAM.Config {
		spec.IPAMOptions.Configs = append(spec.IPAMOptions.Configs,
			swarm.IPAMConfig{Subnet: c.Subnet, Range: c.IPRange, Gateway: c.Gateway})
	}
	return spec, nil
}

func checkRequest(req network.CreateRequest) error {
	checkName, checkOptions := checkName, checkNetworkOptions
	switch {
	case req.ConfigOnly:
		checkName, checkOptions = checkLocalName, checkConfigOnlyOptions
	case isForLAN(req):
		checkOptions = checkLANOptions
	case isForNode(req):
		checkName, checkOptions = checkLocalName, checkLocalOptions
	}
	if err := checkName(req.Name); err != nil {
		return err
	}
	if _, ok := req.Labels[api.PredefinedLabel]; ok {
		return api.Errorf(api.Forbidden,
			"label %s is for internally created predefined networks and cannot be applied by users",
			api.PredefinedLabel)
	}
	switch {
	case req.Driver != "" && req.Driver != driverOverlay && !api.IsLocalDriver(req.Driver) && !req.ConfigOnly:
		return api.Errorf(api.Unimplemented, "network driver %q is not supported by this version: use overlay, "+
			"macvlan or ipvlan, or bridge for containers on one node", req.Driver)
	case req.Scope != "" && req.Scope != scopeSwarm && !isForNode(req):
		return api.Errorf(api.Invalid, "overlay networks have the scope swarm, not %q: remove --scope", req.Scope)
	case req.Ingress && req.Attachable:
		return api.Errorf(api.Invalid, "ingress network cannot be attachable")
	case withoutIPv4(req) && !wantsIPv6(req):
		return api.Errorf(api.Invalid, "IPv4 or IPv6 must be enabled")
	case req.IPAM != nil && req.IPAM.Driver != "" && req.IPAM.Driver != "default":
		return api.Errorf(api.Unimplemented, "IPAM driver %q is not supported by this version: remove --ipam-driver",
			req.IPAM.Driver)
	}
	if err := checkOptions(req); err != nil {
		return err
	}
	_, err := api.NetworkMTU(req.Options, wantsIPv6(req))
	return err
}

// isForContainers reports whether the client leaves the driver out, as docker-compose does. Docker then makes a network
// for standalone containers.
func isForContainers(req network.CreateRequest) bool { return req.Driver == "" && !req.Ingress }

func withoutIPv4(req network.CreateRequest) bool { return req.EnableIPv4 != nil && !*req.EnableIPv4 }

// wantsIPv6 reports whether the request enables IPv6 or has an IPv6 subnet. The subnet is enough, because clients
// without a switch for IPv6 leave EnableIPv6 out or send false.
func wantsIPv6(req network.CreateRequest) bool {
	return req.EnableIPv6 != nil && *req.EnableIPv6 ||
		req.IPAM != nil &&
			slices.ContainsFunc(req.IPAM.Config, func(c network.IPAMConfig) bool { return c.Subnet.Addr().Is6() })
}

func checkNewNetwork(v *store.View, n *api.Network) error {
	if v.NetworkByName(n.Spec.Name) != nil {
		return api.Errorf(api.Conflict, "network with name %s already exists", n.Spec.Name)
	}
	if n.Spec.Ingress {
		if present := v.IngressNetwork(); present != nil {
			return api.Errorf(api.Conflict, "ingress network (%s) is already present", present.ID)
		}
	}
	if err := cmp.Or(checkLANVersion(v, n), validate.Change(networkRules(v), &n.Spec)); err != nil {
		return err
	}
	return alloc.ValidateNetwork(v, n)
}

func (a *API) removeNetwork(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	found, err := pickNetwork(a.networksLike(vars["id"]), vars["id"], "")
	if err != nil {
		return err
	}
	switch {
	case found.Scope != scopeSwarm && slices.Contains(nodeNetworkNames, found.Name):
		err = api.Errorf(api.Forbidden, "%s is a pre-defined network and cannot be removed", found.Name)
	case found.Scope != scopeSwarm:
		err = a.cfg.LocalNetworks.Remove(r.Context(), found.ID)
	default:
		if err = notManager(a.cfg.Lifecycle.Info()); err == nil {
			err = a.deleteNetwork(r.Context(), found.ID)
		}
	}
	if err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// removeWait bounds how long the removal of a network waits for pending work of the leader: taking virtual IPs from
// services that have left the network, and stopping the tasks of removed services.
const removeWait = 10 * time.Second

// deleteNetwork proposes the removal of the network. It does not wait for tasks that are about to stop. They keep
// their interfaces and addresses on the network, and its subnets and identifier become free only when every node has
// confirmed that the network is gone.
func (a *API) deleteNetwork(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, removeWait)
	defer cancel()
	for {
		changed := a.store().Changed(api.KindTask, api.KindService)
		n, err := store.Find[*api.Network](a.store().View(), id)
		if err != nil {
			return err
		}
		leaving, err := checkUnused(access.CallerOf(ctx), a.store().View(), n)
		if err == nil {
			return a.cfg.Proposer.Propose(ctx, []api.Op{api.Delete(n)})
		}
		if !leaving {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return err
		}
	}
}

// checkUnused returns an error that names a user of the network, nil if nothing uses it except tasks that are about to
// stop. leaving reports that the users will go by themselves: tasks whose service has left the network or was
// removed, and services that no longer ask for the network but still have an address there.
func checkUnused(c access.Caller, v *store.View, n *api.Network) (leaving bool, err error) {
	var last error
	for _, s := range usersOf(v, n) {
		if n.Spec.Ingress {
			return false, api.Errorf(api.Invalid, "ingress network cannot be removed because service %s depends on it",
				s.Spec.Name)
		}
		last = api.Errorf(api.Invalid, "network %s is in use by service %s", n.Spec.Name, c.NameOf(v, s, s.Spec.Name))
		if asksFor(&s.Spec, n) {
			return false, last
		}
	}
	for _, t := range v.TasksByNetwork(n.ID) {
		if !t.ShouldRun() {
			continue
		}
		if t.Standalone() {
			return false, api.Errorf(
				api.Invalid, "network %s is in use by container %s on node %s", n.Spec.Name, c.NameOf(v, t, t.Name),
				v.Hostname(t.NodeID))
		}
		last = api.Errorf(api.Invalid, "network %s is in use by task %s", n.Spec.Name, t.ID)
		if t.ServiceID == "" {
			return false, last
		}
	}
	return true, last
}

func asksFor(spec *swarm.ServiceSpec, n *api.Network) bool {
	return slices.ContainsFunc(spec.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool {
		return a.Target == n.ID || a.Target == n.Spec.Name
	})
}

// pruneNetworks removes the networks that nothing uses. It keeps a network that gets a user meanwhile.
func (a *API) pruneNetworks(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	f, err := wire.ParseFilters(r, "label", "label!", "until")
	if err != nil {
		return err
	}
	until, err := f.Until(time.Now())
	if err != nil {
		return err
	}
	passes := func(n network.Network) bool {
		return n.Created.Before(until) && f.Labels("label", n.Labels) &&
			!(f.Has("label!") && f.Labels("label!", n.Labels))
	}
	bridges, err := a.pruneBridges(r.Context(), passes)
	if err != nil {
		return err
	}
	report := network.PruneReport{NetworksDeleted: append([]string{}, bridges...)}
	if notManager(a.cfg.Lifecycle.Info()) != nil {
		return wire.WriteJSON(w, http.StatusOK, report)
	}
	v := a.store().View()
	for _, n := range v.Networks() {
		if !prunable(v, n) || !passes(showNetwork(n).Network) {
			continue
		}
		err := a.cfg.Proposer.Propose(r.Context(), []api.Op{api.Delete(n)})
		if api.KindOf(err) == api.Invalid {
			continue
		}
		if err != nil {
			return err
		}
		report.NetworksDeleted = append(report.NetworksDeleted, n.Spec.Name)
	}
	return wire.WriteJSON(w, http.StatusOK, report)
}

func prunable(v *store.View, n *api.Network) bool {
	if n.Spec.Ingress || n.Predefined {
		return false
	}
	_, err := checkUnused(access.Admin(access.Root), v, n)
	return err == nil
}
