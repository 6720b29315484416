package dockerapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"maps"
	"net/netip"
	"regexp"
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

// localName is what Docker's users may call a network of one node. Unlike an overlay's name it may have dots, and be
// long: Compose puts the name of the project's directory in front.
var localName = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9_.-]{0,252}$`)

func checkLocalName(name string) error {
	if !localName.MatchString(name) {
		return api.Errorf(api.Invalid, "a network cannot be called %.300q: use up to 253 letters, digits and "+
			"_.-, and do not begin with . or -", name)
	}
	return nil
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
	return checkLocal(req)
}

// macvlanModes are the values of api.MacvlanModeOption.
var macvlanModes = []string{"bridge", "private", "vepa", "passthru"}

func checkMacvlan(req network.CreateRequest) error {
	options := []string{api.ParentOption, api.MacvlanModeOption, api.MTUOption}
	for _, name := range slices.Sorted(maps.Keys(req.Options)) {
		if !slices.Contains(options, name) {
			return api.Errorf(api.Unimplemented, "option %q of macvlan networks is not supported by this version: "+
				"there are %s", name, strings.Join(options, ", "))
		}
	}
	mode := req.Options[api.MacvlanModeOption]
	return cmp.Or(checkLocal(req), refuse(
		setting{req.Options[api.ParentOption] == "",
			"a macvlan network is on the segment of one of the host's links: name it, as in -o parent=eth0"},
		setting{mode != "" && !slices.Contains(macvlanModes, mode),
			"option macvlan_mode is one of " + strings.Join(macvlanModes, ", ")},
		setting{req.IPAM == nil || len(req.IPAM.Config) == 0, "a macvlan network has the addresses of its segment: " +
			"name them with --subnet and --gateway, and those that containers may get with --ip-range"}))
}

// checkLocal refuses what no network of one node can have.
func checkLocal(req network.CreateRequest) error {
	return refuse(
		setting{req.Scope != "" && req.Scope != api.ScopeLocal,
			req.Driver + " networks belong to one node: leave --scope out, or use the driver overlay"},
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
