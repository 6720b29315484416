package store

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/hashicorp/go-memdb"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// check returns an error if storing next would break an invariant. Frequent checks are look-ups by index.
func (t *txn) check(old, next api.Object) error {
	if err := t.checkReferences(old, next); err != nil {
		return err
	}
	if err := t.checkVersion(old, next); err != nil {
		return err
	}
	if err := checkTunnelRules(t.Txn, old, next); err != nil {
		return err
	}
	return t.checkUnique(next)
}

// checkReferences refuses next if it refers to something that does not exist. References that old already had are
// accepted.
func (t *txn) checkReferences(old, next api.Object) error {
	if task, ok := next.(*api.Task); ok && old == nil && task.ServiceID != "" {
		if service := (api.Key{Kind: api.KindService, ID: task.ServiceID}); t.get(service) == nil {
			return notFound(service.Kind, service.ID)
		}
	}
	for _, kind := range api.Kinds {
		if kind.UsedBy == nil {
			continue
		}
		var before []string
		if old != nil {
			before = usedBy(old, kind)
		}
		for _, ref := range usedBy(next, kind) {
			if !slices.Contains(before, ref) && t.get(api.Key{Kind: kind.Kind, ID: ref}) == nil &&
				t.first(kind.Kind, byName, ref) == nil {
				// Docker answers this with status 500, hence the kind Internal.
				return api.Errorf(api.Internal, "%s %s not found", kind.Kind, ref)
			}
		}
	}
	return nil
}

// checkUnique refuses next if its name, number, port or address belongs to another object.
func (t *txn) checkUnique(next api.Object) error {
	if err := t.checkName(next); err != nil {
		return err
	}
	switch next := next.(type) {
	case *api.Cluster:
		return t.checkCluster(next)
	case *api.Node:
		return t.checkNode(next)
	case *api.Network:
		return t.checkNetwork(next)
	case *api.Service:
		return t.checkService(next)
	case *api.Task:
		return t.checkTask(next)
	case *api.VolumeMove:
		return t.checkMove(next)
	case *api.Address:
		return t.checkFloatingAddress(next)
	}
	return nil
}

func (t *txn) checkName(next api.Object) error {
	kind, name := next.ObjectKind(), next.ObjectName()
	if name == "" || kind.Info().SharedNames {
		return nil
	}
	other := t.first(kind, byName, name)
	switch {
	case other == nil || other.ObjectID() == next.ObjectID():
		return nil
	case kind == api.KindNetwork:
		return api.Errorf(api.Conflict, "network with name %s already exists", name)
	}
	return api.Errorf(api.Conflict, "name conflicts with an existing object: %s %s already exists", kind, name)
}

func (t *txn) checkCluster(next *api.Cluster) error {
	if other := first(t.Txn, api.KindCluster, byIDPrefix, ""); other != nil && other.ObjectID() != next.ID {
		return api.Errorf(api.Conflict, "cluster %s already exists", other.ObjectID())
	}
	return nil
}

func (t *txn) checkNode(next *api.Node) error {
	for _, key := range optionalNumberKey(next.Number) {
		if other := t.first(api.KindNode, byNumber, key); other != nil && other.ObjectID() != next.ID {
			return api.Errorf(api.Internal, "node number %s of node %s is already used by node %s",
				key, next.ID, other.ObjectID())
		}
		if other := t.first(api.KindPendingRelease, byNumber, key); other != nil {
			return api.Errorf(api.Internal, "node number %s of node %s is not free yet: %s", key, next.ID,
				other.ObjectID())
		}
	}
	return nil
}

func (t *txn) checkNetwork(next *api.Network) error {
	if other := t.first(api.KindNetwork, byIngress, ingressKey); next.Spec.Ingress &&
		other != nil && other.ObjectID() != next.ID {
		return api.Errorf(api.Conflict, "ingress network (%s) is already present", other.ObjectID())
	}
	for _, key := range optionalNumberKey(next.VNI) {
		if other := t.first(api.KindNetwork, byVNI, key); other != nil && other.ObjectID() != next.ID {
			return api.Errorf(api.Internal, "VXLAN identifier %s of network %s (%s) is already used by network %s (%s)",
				key, next.Spec.Name, next.ID, other.ObjectName(), other.ObjectID())
		}
		if other := t.first(api.KindPendingRelease, byVNI, key); other != nil {
			return api.Errorf(api.Internal, "VXLAN identifier %s of network %s (%s) is not free yet: %s", key,
				next.Spec.Name,
				next.ID, other.ObjectID())
		}
	}
	return nil
}

// checkUnused refuses to delete an object that a service or a running task uses. Tasks that are about to stop do not
// count: they keep a removed network until they have stopped, see addPendingRelease.
func (t *txn) checkUnused(o api.Object) error {
	if n, ok := o.(*api.Network); ok && n.Spec.Ingress {
		for _, s := range list[*api.Service](t.Txn, byIngress, ingressKey) {
			if api.NeedsIngress(&s.Spec) { // the index has more, and all versions must refuse the same
				return api.Errorf(api.Invalid, "ingress network cannot be removed because service %s depends on it",
					s.ObjectName())
			}
		}
	}
	kind, name := o.ObjectKind(), cmp.Or(o.ObjectName(), o.ObjectID())
	if kind.Info().UsedBy == nil {
		return nil
	}
	for _, ref := range []string{o.ObjectID(), name} {
		if s := t.first(api.KindService, byUse(kind), ref); s != nil {
			return api.Errorf(api.Invalid, "%s %s is in use by service %s", kind, name, s.ObjectName())
		}
	}
	for _, live := range list[*api.Task](t.Txn, byUse(kind), o.ObjectID()) {
		if live.ShouldRun() && live.Standalone() {
			return api.Errorf(api.Invalid, "%s %s is in use by container %s", kind, name, live.Name)
		}
		if live.ShouldRun() {
			return api.Errorf(api.Invalid, "%s %s is in use by task %s", kind, name, live.ObjectID())
		}
	}
	return nil
}

func (t *txn) checkService(next *api.Service) error {
	if err := checkPorts(t.Txn, next); err != nil {
		return api.Errorf(api.Invalid, "%s", err.Error()) // no chain, so a forwarded proposal has the same result
	}
	if err := checkHosts(t.Txn, next); err != nil {
		return err
	}
	for _, v := range next.Endpoint.VirtualIPs {
		if err := t.checkAddress(next, v.NetworkID, v.Addr); err != nil {
			return err
		}
	}
	return nil
}

// CheckPorts returns the error with which the state machine would refuse the service for a published port.
func (v *View) CheckPorts(next *api.Service) error {
	return cmp.Or(checkPorts(v.txn, next), checkTunnelRules(v.txn, nil, next))
}

// checkPorts refuses a published port that another service has. A port in the routing mesh is taken on every node, so
// it also conflicts with a port that is published on hosts.
func checkPorts(txn *memdb.Txn, next *api.Service) error {
	check := func(p swarm.PortConfig) error {
		if p.PublishedPort == 0 {
			return nil
		}
		key := api.PortKeyOf(p).String()
		if err := portTaken(txn, next, p, byIngressPort, key, "an ingress"); err != nil {
			return err
		}
		if api.IsIngressPort(p) {
			return portTaken(txn, next, p, byHostPort, key, "a host-published")
		}
		return nil
	}
	if next.Spec.EndpointSpec != nil {
		for _, p := range next.Spec.EndpointSpec.Ports {
			if err := check(p); err != nil {
				return err
			}
		}
	}
	for _, p := range next.Endpoint.Ports {
		if err := check(p); err != nil {
			return err
		}
	}
	return nil
}

func portTaken(txn *memdb.Txn, next *api.Service, p swarm.PortConfig, index, key, how string) error {
	for _, raw := range list[*api.Service](txn, index, key) {
		if raw.ID != next.ID && (index != byIngressPort || !canSharePort(txn, next, raw, p)) {
			return &api.PortTakenError{Port: p.PublishedPort, ServiceID: raw.ID, ServiceName: raw.Spec.Name, How: how}
		}
	}
	return nil
}

// canSharePort reports whether two services publish a port of the routing mesh at different floating addresses. Older
// managers reject that, and their log entries must have the same result when they are replayed.
func canSharePort(txn *memdb.Txn, a, b *api.Service, p swarm.PortConfig) bool {
	cluster, _ := first(txn, api.KindCluster, byIDPrefix, "").(*api.Cluster)
	if cluster.AgreedVersion().Managers < api.AddressVersion || !api.IsIngressPort(p) {
		return false
	}
	own, _ := labels.Parse(a.Spec.Labels) // an invalid label restricts nothing
	theirs, _ := labels.Parse(b.Spec.Labels)
	return own.CanSharePort(theirs, p.PublishedPort, string(api.PortKeyOf(p).Protocol))
}

// checkAddress refuses an address that another service or live task has, or that is pending release.
func (t *txn) checkAddress(next api.Object, network string, addr netip.Prefix) error {
	if !addr.IsValid() {
		return nil
	}
	key := addressKey(network, addr.Addr())
	defer t.claim(key)
	for _, kind := range []api.Kind{api.KindService, api.KindTask} {
		owner := t.addressOwner(kind, key)
		if owner != nil && owner.ObjectID() != next.ObjectID() && !t.canShareAddress(owner, next) {
			return api.Errorf(api.Internal, "address %s of %s %s in network %s is already used by %s %s",
				addr.Addr(), next.ObjectKind(), next.ObjectID(), network, kind, owner.ObjectID())
		}
	}
	return t.checkReleased(next, network, addr.Addr(), key)
}

// canShareAddress reports whether the objects are a service and either its own task or a task that is stopping. Older
// managers reject that, and their log entries must have the same result when they are replayed.
func (t *txn) canShareAddress(a, b api.Object) bool {
	if a.ObjectKind() == api.KindTask {
		a, b = b, a
	}
	s, isService := a.(*api.Service)
	task, isTask := b.(*api.Task)
	return isService && isTask && (task.ServiceID == s.ID || !task.ShouldRun()) &&
		t.cluster().AgreedVersion().Managers >= labels.AddressVersion
}

func (t *txn) claim(key string) {
	if t.claimed != nil {
		t.claimed[key] = true
	}
}

// checkTask checks the addresses of live tasks only, since ended ones have given theirs up.
func (t *txn) checkTask(next *api.Task) error {
	if !next.Alive() {
		return nil
	}
	for i := range next.NetworksAttachments {
		a := &next.NetworksAttachments[i]
		if next.Withholds(a.Network.ID) {
			continue
		}
		for _, addr := range a.Addresses {
			if err := t.checkAddress(next, a.Network.ID, addr); err != nil {
				return err
			}
		}
	}
	return nil
}

func notFound(kind api.Kind, ref string) error {
	return api.Errorf(api.NotFound, "%s %s not found", kind, ref)
}

// cluster returns the cluster object as of now in the transaction, nil if there is none yet.
func (t *txn) cluster() *api.Cluster {
	c, _ := t.first(api.KindCluster, byIDPrefix, "").(*api.Cluster)
	return c
}

// checkVersion refuses a node that joins or becomes a manager with a version below the cluster version, and a cluster
// version that some node does not have. Managers of version 1 do not check this. They exist only while the cluster
// version is 1, and then nothing is refused.
func (t *txn) checkVersion(old, next api.Object) error {
	switch next := next.(type) {
	case *api.Node:
		if before, ok := old.(*api.Node); ok && before.Spec.Role == next.Spec.Role {
			return nil
		}
		return t.cluster().CheckVersion(next)
	case *api.Cluster:
		before, _ := old.(*api.Cluster)
		if next.AgreedVersion() == before.AgreedVersion() {
			return nil
		}
		for _, n := range list[*api.Node](t.Txn, byIDPrefix, "") {
			if err := next.CheckVersion(n); err != nil {
				return err
			}
		}
	}
	return nil
}
