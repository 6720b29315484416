package daemon

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/internal/input"
	"shoal/overlay/rtnl"
	"shoal/overlay/selftest"
)

// whyNoTunnel returns nil if the node can create the tunnel interface. Installing wireguard-go requires no restart.
func (d *Daemon) whyNoTunnel() error {
	if d.host.Unsupported.Encryption == nil || d.hasWireGuardGo.Load() {
		return nil
	}
	if _, err := exec.LookPath(rtnl.UserspaceWireGuard); err != nil {
		return fmt.Errorf("%w: install %s, or a kernel with the module wireguard", rtnl.ErrNoWireGuard,
			rtnl.UserspaceWireGuard)
	}
	d.hasWireGuardGo.Store(true)
	return nil
}

func (d *Daemon) withTunnelSupport(can api.Capabilities) api.Capabilities {
	if err := d.whyNoTunnel(); err != nil {
		missing := map[string]string{api.MissingNodeTunnel: err.Error()}
		maps.Copy(missing, can.Missing)
		can.Missing = missing
	}
	return can
}

func (d *Daemon) joinTunnel(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var req swarm.JoinRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	input.Fields(&req)
	req.JoinToken = input.Key(req.JoinToken)
	if req.AdvertiseAddr != "" || req.DataPathAddr != "" {
		return api.Errorf(api.Invalid, "a tunnel node receives its address from the cluster: remove --advertise-addr "+
			"and --data-path-addr")
	}
	if len(req.RemoteAddrs) > 1 {
		return api.Errorf(api.Invalid, "got %d manager addresses: specify one, because any manager can admit a "+
			"tunnel node", len(req.RemoteAddrs))
	}
	if _, err := ca.ParseToken(req.JoinToken); err != nil {
		return api.Errorf(api.Invalid, "%w: set --token to the output of docker swarm join-token -q worker", err)
	}
	if err := api.CheckAvailability(cmp.Or(req.Availability, swarm.NodeAvailabilityActive)); err != nil {
		return err
	}
	if err := d.whyNoTunnel(); err != nil {
		return api.Errorf(api.Invalid, "%w", err)
	}
	if err := d.cluster.JoinTunnel(r.Context(), req); err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, struct{}{})
}

func (d *Daemon) connectNode(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	node, err := d.cluster.Connect(r.Context(), r.URL.Query().Get("address"))
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, node.Node)
}

// ReachesManager implements cluster.MemberAgent.
func (n *member) ReachesManager() bool {
	nodes := n.agent.Assigned().Nodes
	return slices.ContainsFunc(n.prober.Status(), func(p selftest.PathStatus) bool {
		return p.Answers && nodes[p.ID] != nil && nodes[p.ID].IsManager()
	})
}
