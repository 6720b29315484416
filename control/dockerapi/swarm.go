package dockerapi

import (
	"cmp"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"slices"
	"strconv"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/api/validate"
	"shoal/control/dockerapi/wire"
	"shoal/control/raftnode"
	"shoal/control/store"
	"shoal/internal/input"
)

func (a *API) mountSwarm(rt *wire.Router) {
	rt.Handle(routes.SwarmInspect, a.onManager(a.inspectSwarm))
	rt.Handle(routes.SwarmInit, a.initSwarm)
	rt.Handle(routes.SwarmJoin, a.joinSwarm)
	rt.Handle(routes.SwarmLeave, a.leaveSwarm)
	rt.Handle(routes.SwarmUpdate, a.onManager(a.updateSwarm))
	rt.Handle(routes.SwarmUnlockKey, a.onManager(a.unlockKey))
	rt.Handle(routes.SwarmUnlock, a.unlockSwarm)
	rt.Handle(routes.SwarmTunnel, a.onManager(a.inspectTunnelSetup))
	rt.Handle(routes.SwarmTunnelUpdate, a.onManager(a.updateTunnelSettings))
}

func (a *API) inspectSwarm(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
	c := a.store().View().Cluster()
	if c == nil {
		return api.Errorf(api.Unavailable, textStarting)
	}
	out := c.Swarm
	out.Spec.Labels = nonNil(out.Spec.Labels)
	return wire.WriteJSON(w, http.StatusOK, out)
}

func (a *API) initSwarm(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var req swarm.InitRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	input.Fields(&req)
	ignoreNewerInit(&req, wire.VersionOf(r))
	a.addDefaultPools(&req)
	if err := checkInit(&req); err != nil {
		return err
	}
	if a.cfg.Lifecycle.Info().LocalNodeState == swarm.LocalNodeStateLocked {
		return api.Errorf(api.Unavailable, textLocked)
	}
	if !req.ForceNewCluster && !inactive(a.cfg.Lifecycle.Info()) {
		return api.Errorf(api.Unavailable, textPart)
	}
	id, err := a.cfg.Lifecycle.Init(r.Context(), req)
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, id)
}

// addDefaultPools sets the node's own address pools if the user gives none.
func (a *API) addDefaultPools(req *swarm.InitRequest) {
	// The docker CLI sends the default size if the user gives none.
	given := len(req.DefaultAddrPool) > 0 || req.SubnetSize != 0 && req.SubnetSize != api.DefaultSubnetSize
	if !given && !req.ForceNewCluster && len(a.cfg.AddressPools) > 0 {
		req.DefaultAddrPool, req.SubnetSize = a.cfg.AddressPools, a.cfg.SubnetSize
	}
}

func inactive(info swarm.Info) bool {
	return info.LocalNodeState == swarm.LocalNodeStateInactive || info.LocalNodeState == ""
}

// Docker's limits for the subnets from the cluster's address pools.
const (
	minSubnetSize = 1
	maxSubnetSize = 29
)

func checkInit(req *swarm.InitRequest) error {
	if err := checkAddr("ListenAddr", req.ListenAddr); err != nil {
		return err
	}
	if req.ForceNewCluster {
		return checkRecovery(req)
	}
	if req.AutoLockManagers {
		req.Spec.EncryptionConfig.AutoLockManagers = true
	}
	req.Spec.Name = cmp.Or(req.Spec.Name, "default")
	if err := validate.Change(swarmRules, &req.Spec); err != nil {
		return err
	}
	if err := checkFirstCA(req.Spec.CAConfig); err != nil {
		return err
	}
	if p := req.DataPathPort; p != 0 && (p < api.MinDataPathPort || p > api.MaxDataPathPort) {
		return api.Errorf(api.Invalid, "Datapath port number is not in valid range (%d-%d) : %d", api.MinDataPathPort,
			api.MaxDataPathPort, p)
	}
	if err := api.CheckAvailability(cmp.Or(req.Availability, swarm.NodeAvailabilityActive)); err != nil {
		return err
	}
	return checkPool(req)
}

// checkRecovery refuses settings that would be ignored, because with --force-new-cluster the swarm keeps its own.
func checkRecovery(req *swarm.InitRequest) error {
	kept := map[string]bool{
		"--default-addr-pool": len(req.DefaultAddrPool) > 0,
		// The docker CLI sends the default if the user gives no size.
		"--default-addr-pool-mask-length": req.SubnetSize != 0 && req.SubnetSize != api.DefaultSubnetSize,
		"--data-path-port":                req.DataPathPort != 0,
		"--availability":                  req.Availability != "",
		"--autolock":                      req.AutoLockManagers || req.Spec.EncryptionConfig.AutoLockManagers,
	}
	for _, flag := range slices.Sorted(maps.Keys(kept)) {
		if kept[flag] {
			return api.Errorf(api.Invalid, "%s cannot be used with --force-new-cluster, which keeps the swarm's "+
				"settings: change the settings afterwards", flag)
		}
	}
	if len(req.Spec.Labels) == 0 {
		req.Spec.Labels = nil // {} and null mean the same
	}
	if !reflect.DeepEqual(req.Spec, swarm.Spec{}) {
		return api.Errorf(api.Invalid, "swarm settings cannot be used with --force-new-cluster, which keeps the "+
			"existing settings: run `docker swarm update` afterwards")
	}
	return nil
}

func checkPool(req *swarm.InitRequest) error {
	if s := req.SubnetSize; s != 0 && (s < minSubnetSize || s > maxSubnetSize) {
		return api.Errorf(api.Invalid, "subnet size is out of range: %d", s)
	}
	pools := req.DefaultAddrPool
	if len(pools) == 0 {
		pools = []netip.Prefix{api.DefaultAddrPool}
	}
	for i, p := range pools {
		if !p.IsValid() {
			return api.Errorf(api.Invalid, "invalid empty address pool")
		}
		if err := alloc.CheckPool(p); err != nil {
			return err
		}
		size := int(cmp.Or(req.SubnetSize, api.DefaultSubnetSize))
		if p.Addr().Is6() {
			size = api.SubnetSizeIPv6
		}
		if p.Bits() > size {
			return api.Errorf(api.Invalid, "invalid CIDR %s: the address pool is smaller than the subnet size /%d",
				p, size)
		}
		for _, other := range pools[:i] {
			if p.Overlaps(other) {
				return api.Errorf(api.Invalid, "address pools %s and %s overlap", other, p)
			}
		}
	}
	return nil
}

// checkAddr returns an error unless text can be an address, with or without a port: an interface, a host or an IP.
func checkAddr(what, text string) error {
	if text == "" {
		return api.Errorf(api.Invalid, "invalid %s %q: invalid empty address", what, text)
	}
	_, port, err := net.SplitHostPort(text)
	if err != nil {
		return nil // no port: the listener uses the default
	}
	if _, err := strconv.ParseUint(port, 10, 16); port != "" && err != nil {
		return api.Errorf(api.Invalid, "invalid %s %q: invalid port %q", what, text, port)
	}
	return nil
}

func (a *API) joinSwarm(_ http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var req swarm.JoinRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	input.Fields(&req)
	req.JoinToken = input.Key(req.JoinToken)
	if err := checkJoin(&req); err != nil {
		return err
	}
	if !inactive(a.cfg.Lifecycle.Info()) {
		return api.Errorf(api.Unavailable, textPart)
	}
	return a.cfg.Lifecycle.Join(r.Context(), req)
}

func checkJoin(req *swarm.JoinRequest) error {
	if err := checkAddr("ListenAddr", req.ListenAddr); err != nil {
		return err
	}
	if len(req.RemoteAddrs) == 0 {
		return api.Errorf(api.Invalid, "at least 1 RemoteAddr is required to join")
	}
	for _, addr := range req.RemoteAddrs {
		if err := checkAddr("remoteAddr", addr); err != nil {
			return err
		}
	}
	return api.CheckAvailability(cmp.Or(req.Availability, swarm.NodeAvailabilityActive))
}

func (a *API) leaveSwarm(_ http.ResponseWriter, r *http.Request, _ map[string]string) error {
	force := wire.Bool(r, "force")
	info := a.cfg.Lifecycle.Info()
	if inactive(info) {
		return api.Errorf(api.Unavailable, textNotPart)
	}
	if !force {
		if err := a.checkLeave(info); err != nil {
			return err
		}
	}
	return a.cfg.Lifecycle.Leave(r.Context(), force)
}

// checkLeave returns an error if the node should not leave without force.
func (a *API) checkLeave(info swarm.Info) error {
	if info.LocalNodeState == swarm.LocalNodeStateLocked {
		return api.Errorf(api.Unavailable,
			"Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message.")
	}
	if !info.ControlAvailable {
		return nil
	}
	m := countManagers(a.store().View())
	return LeaveWarning(m.reachable, m.total)
}

// managers counts the managers of the cluster.
type managers struct {
	total, reachable int
}

func countManagers(v *store.View) managers {
	var m managers
	for _, n := range v.Nodes() {
		if n.Spec.Role != swarm.NodeRoleManager {
			continue
		}
		m.total++
		if !unreachable(n) {
			m.reachable++
		}
	}
	return m
}

func unreachable(n *api.Node) bool {
	if n.ManagerStatus != nil && n.ManagerStatus.Reachability == swarm.ReachabilityUnreachable {
		return true
	}
	return n.Status.State == swarm.NodeStateDown
}

// What a user can do about lost managers, and what leaving by force costs.
const (
	textNoQuorum = "it recovers only when enough managers are running again, with their original state directories " +
		"or copies restored from a backup"
	textForce = "or use `--force` to leave anyway. Leaving removes the node's containers and its copy of the " +
		"swarm's state."
)

// LeaveWarning returns the error for a manager that wants to leave without force. reachable of total managers can be
// reached, this one included. The quorum counts it as a voter even after it has left, because it leaves whether or
// not the others agree. A manager that has just started or joined may have no list of managers yet: total is 0 then.
func LeaveWarning(reachable, total int) error {
	const head = "You are attempting to leave the swarm on a node that is participating as a manager. "
	switch {
	case total == 1:
		return api.Errorf(api.Unavailable,
			head+
				"Removing the last manager erases all current state of the swarm. Use `--force` to ignore this "+
				"message. ")
	case total > 1 && reachable-1 < raftnode.Quorum(total):
		return api.Errorf(api.Unavailable, head+"Removing this node leaves %d managers out of %d. Without a Raft "+
			"quorum your swarm will be "+"inaccessible: "+textNoQuorum+". Demote this node first with `docker node "+
			"demote`, start the other managers, "+textForce, reachable-1, total)
	}
	return api.Errorf(api.Unavailable, head+"Demote this node first with `docker node demote`, "+textForce)
}
