package dockerapi

import (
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
// is a manager, the cluster's default driver is overlay, and the request has no option of bridges.
func (a *API) isForBridge(req network.CreateRequest) bool {
	ofBridges := func(name string) bool { return strings.HasPrefix(name, "com.docker.network.bridge.") }
	return a.cfg.LocalNetworks != nil && (req.Driver == api.DriverBridge ||
		isForContainers(req) && req.Scope != scopeSwarm && (req.Scope == api.ScopeLocal ||
			notManager(a.cfg.Lifecycle.Info()) != nil || a.defaultsToBridge(req) ||
			slices.ContainsFunc(slices.Collect(maps.Keys(req.Options)), ofBridges)))
}

// defaultsToBridge reports whether the cluster's default driver is bridge, and the request has no option that only
// overlay networks have.
func (a *API) defaultsToBridge(req network.CreateRequest) bool {
	_, encrypted := req.Options[api.EncryptedOption]
	c := a.store().View().Cluster()
	return c != nil && api.DefaultDriver(c.Spec.Labels) == api.DriverBridge && !encrypted &&
		req.Options[api.VNIOption] == ""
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
		return api.Errorf(api.Invalid,
			"invalid network name %.300q: use up to 253 letters, digits and _.-, not starting with . or -", name)
	}
	return nil
}

// option tells whether a value of a network's option is valid, and what it must be.
type option struct {
	valid func(string) bool
	want  string
}

func oneOf(values ...string) option {
	return option{func(v string) bool { return v == "" || slices.Contains(values, v) },
		"one of " + strings.Join(values, ", ")}
}

var (
	boolOption = option{func(v string) bool { _, err := strconv.ParseBool(v); return err == nil }, "true or false"}
	// checkedLater is for the MTU and the parent, which api.NetworkMTU and the node check.
	checkedLater = option{valid: func(string) bool { return true }}
)

// localOptions are the options of the networks of one node, by driver.
var localOptions = map[string]map[string]option{
	api.DriverBridge: {
		api.ICCOption: boolOption, api.MasqueradeOption: boolOption, api.MTUOption: checkedLater,
		api.BindingOption: {func(v string) bool { _, err := netip.ParseAddr(v); return err == nil },
			"an IP address"},
		api.BridgeNameOption: {api.IsInterfaceName, "a valid interface name: use 1 to 15 letters, digits and _.-"},
	},
	api.DriverMacvlan: {api.ParentOption: checkedLater, api.MTUOption: checkedLater,
		api.MacvlanModeOption: oneOf("bridge", "private", "vepa", "passthru")},
	api.DriverIPvlan: {api.ParentOption: checkedLater, api.MTUOption: checkedLater,
		api.IPvlanModeOption: oneOf("l2", "l3", "l3s"), api.IPvlanFlagOption: oneOf("bridge", "private", "vepa")},
}

func checkDriverOptions(driver string, given map[string]string) error {
	options := localOptions[driver]
	for _, name := range slices.Sorted(maps.Keys(given)) {
		switch option, known := options[name]; {
		case !known:
			return api.Errorf(api.Unimplemented, "option %q of %s networks is not supported by this version: the "+
				"supported options are %s", name, driver, strings.Join(slices.Sorted(maps.Keys(options)), ", "))
		case !option.valid(given[name]):
			return api.Errorf(api.Invalid, "option %s: %q is not %s", name, given[name], option.want)
		}
	}
	return nil
}

// checkLocalOptions refuses what a network of one node cannot have.
func checkLocalOptions(req network.CreateRequest) error {
	if err := checkDriverOptions(req.Driver, req.Options); err != nil {
		return err
	}
	shares := api.HasParent(req.Driver)
	return refuse(
		setting{req.Scope != "" && req.Scope != api.ScopeLocal,
			req.Driver + " networks are local to one node: remove --scope, or use the overlay driver"},
		setting{req.Ingress, "the ingress network must use the overlay driver"},
		setting{shares && req.Options[api.ParentOption] == "",
			req.Driver + " networks require a parent interface: specify it with an option such as -o parent=eth0"},
		setting{shares && (req.IPAM == nil || len(req.IPAM.Config) == 0),
			req.Driver + " networks require the subnet of the parent interface: specify --subnet and --gateway, and " +
				"limit container addresses with --ip-range"})
}

// ShowBridge returns a bridge network in the form that inspect shows, with the containers of the tasks that are on it.
func ShowBridge(n *api.Network, tasks []*api.Task) network.Inspect {
	out := showNetwork(n)
	out.Scope, out.ConfigOnly = api.ScopeLocal, api.IsConfigOnly(n)
	AddContainers(&out, tasks)
	return out
}

// pruneBridges removes this node's networks without containers that a filter lets pass, and returns their names.
func (a *API) pruneBridges(ctx context.Context, passes func(network.Network) bool) (removed []string, err error) {
	for _, n := range a.networks() {
		if n.Scope != api.ScopeLocal || slices.Contains(nodeNetworkNames, n.Name) || n.ConfigOnly ||
			!passes(n.Network) {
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
