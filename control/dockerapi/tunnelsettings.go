package dockerapi

import (
	"cmp"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

var tunnelRequirement = api.Requirement{Feature: "tunnel nodes", Plural: true, Since: api.NodeTunnelVersion}

func (a *API) inspectTunnelSetup(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
	v := a.store().View()
	setup := api.TunnelSetup{TunnelSettings: v.Cluster().TunnelSettings(), Nodes: []string{}}
	err := cmp.Or(requireVersion(v, tunnelRequirement), store.CheckTunnelNode(v))
	for _, n := range v.Nodes() {
		if n.Tunneled {
			setup.Nodes = append(setup.Nodes, n.ID)
		}
		reason := n.Capabilities.Missing[api.MissingNodeTunnel]
		if reason != "" && n.Status.State != swarm.NodeStateDown && err == nil {
			err = api.Errorf(api.Invalid, "node %s does not support tunnels: %s", v.Hostname(n.ID), reason)
		}
	}
	if err != nil {
		setup.JoinError = err.Error()
	}
	return wire.WriteJSON(w, http.StatusOK, setup)
}

// updateTunnelSettings changes the settings that the query names, and responds with all settings. With ?check, it only
// validates them.
func (a *API) updateTunnelSettings(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	wanted, err := parseTunnelSettings(r.URL.Query())
	if err != nil {
		return err
	}
	check, err := wire.StrictBool(r, "check")
	if err != nil {
		return err
	}
	var result api.TunnelSettings
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		if err := requireVersion(v, tunnelRequirement); err != nil {
			return nil, err
		}
		next := v.Cluster().Copy()
		next.NodeTunnels.Subnet = cmp.Or(wanted.Subnet, next.NodeTunnels.Subnet)
		next.NodeTunnels.MTU = cmp.Or(wanted.MTU, next.NodeTunnels.MTU)
		result = next.TunnelSettings()
		if err := v.CheckTunnelRules(next); err != nil || check {
			return nil, err
		}
		return []api.Op{api.Update(next)}, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, result)
}

func parseTunnelSettings(query url.Values) (s api.TunnelSettings, err error) {
	if query.Has("mtu") {
		s.MTU, err = strconv.Atoi(query.Get("mtu"))
		if err != nil || s.MTU < api.MinTunnelMTU || s.MTU > api.MaxTunnelMTU {
			return s, api.Errorf(api.Invalid, "invalid tunnel MTU %.80q: use a number from %d to %d", query.Get("mtu"),
				api.MinTunnelMTU, api.MaxTunnelMTU)
		}
	}
	if !query.Has("subnet") {
		return s, nil
	}
	s.Subnet, err = netip.ParsePrefix(query.Get("subnet"))
	if err != nil || !s.Subnet.Addr().Is4() || s.Subnet.Bits() != api.TunnelSubnetBits ||
		s.Subnet != s.Subnet.Masked() {
		return s, api.Errorf(api.Invalid, "invalid tunnel subnet %.80q: use the network address of an IPv4 /%d, "+
			"such as %s", query.Get("subnet"), api.TunnelSubnetBits, api.DefaultTunnelSubnet)
	}
	if err := alloc.CheckPool(s.Subnet); err != nil {
		return s, api.Errorf(api.Invalid, "invalid tunnel subnet: %w", err)
	}
	return s, nil
}
