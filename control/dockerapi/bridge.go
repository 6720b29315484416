package dockerapi

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"shoal/control/api"
)

// isForBridge reports whether a request is for a network of this node alone. One without a driver is, unless the node
// can make an overlay.
func (a *API) isForBridge(req network.CreateRequest) bool {
	return a.cfg.LocalNetworks != nil && (req.Driver == api.DriverBridge ||
		isForContainers(req) && req.Scope != scopeSwarm &&
			(req.Scope == api.ScopeLocal || notManager(a.cfg.Lifecycle.Info()) != nil))
}

// createBridge makes a network of this node, and returns its id, which has the form of Docker's.
func (a *API) createBridge(ctx context.Context, n *api.Network) (string, error) {
	if slices.ContainsFunc(a.networks(), func(o network.Inspect) bool { return o.Name == n.Spec.Name }) {
		return "", api.Errorf(api.Conflict, "network with name %s already exists", n.Spec.Name)
	}
	id := make([]byte, 32)
	if _, err := rand.Read(id); err != nil {
		return "", err
	}
	n.ID = hex.EncodeToString(id)
	return n.ID, a.cfg.LocalNetworks.Create(ctx, n)
}

// bridgeOptions are the options of bridge networks, each with what tells whether a value is valid, and what it must be.
var bridgeOptions = map[string]struct {
	valid func(string) bool
	want  string
}{
	api.ICCOption:        {isBool, "true or false"},
	api.MasqueradeOption: {isBool, "true or false"},
	api.BindingOption:    {func(v string) bool { _, err := netip.ParseAddr(v); return err == nil }, "an address"},
	api.MTUOption:        {func(string) bool { return true }, ""}, // api.NetworkMTU checks it
}

func isBool(v string) bool { _, err := strconv.ParseBool(v); return err == nil }

// bridgeNameOption is Docker's option for the name of a bridge's link.
const bridgeNameOption = "com.docker.network.bridge.name"

func checkBridge(req network.CreateRequest) error {
	for _, name := range slices.Sorted(maps.Keys(req.Options)) {
		switch option, known := bridgeOptions[name]; {
		case name == bridgeNameOption:
			return api.Errorf(api.Unimplemented, "option %s is not supported: the link of a bridge network is named "+
				"shoal_ and the first nine digits of its id", name)
		case !known:
			return api.Errorf(api.Unimplemented, "option %q of bridge networks is not supported by this version: "+
				"there are %s", name, strings.Join(slices.Sorted(maps.Keys(bridgeOptions)), ", "))
		case !option.valid(req.Options[name]):
			return api.Errorf(api.Invalid, "option %s: %q is not %s", name, req.Options[name], option.want)
		}
	}
	return refuse(
		setting{req.Scope != "" && req.Scope != api.ScopeLocal,
			"bridge networks belong to one node: leave --scope out, or use the driver overlay"},
		setting{req.IPAM != nil && len(req.IPAM.Options) > 0,
			"options of the default IPAM driver are not supported, it has none: leave --ipam-opt out"},
		setting{req.Ingress, "the ingress network is an overlay: use the driver overlay"})
}

// ShowBridge returns a bridge network in the form that inspect shows, with the containers of the tasks that are on it.
func ShowBridge(n *api.Network, tasks []*api.Task) network.Inspect {
	out := showNetwork(n)
	out.Scope = api.ScopeLocal
	AddContainers(&out, tasks)
	return out
}

// pruneBridges removes this node's networks without containers that a filter lets pass, and returns their names.
func (a *API) pruneBridges(ctx context.Context, passes func(network.Network) bool) (removed []string, err error) {
	for _, n := range a.networks() {
		if n.Scope != api.ScopeLocal || slices.Contains(nodeNetworkNames, n.Name) || !passes(n.Network) {
			continue
		}
		if err := a.cfg.LocalNetworks.Remove(ctx, n.ID); err == nil {
			removed = append(removed, n.Name)
		} else if api.KindOf(err) != api.Forbidden {
			return removed, err
		}
	}
	return removed, nil
}
