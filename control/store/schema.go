package store

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"github.com/hashicorp/go-memdb"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// The indexes beside "id". Those marked unique have at most one object per key,
// which check.go makes sure of before anything is inserted.
const (
	byID          = "id"
	byIDPrefix    = "id_prefix"
	byName        = "name"        // unique unless KindInfo.SharedNames is set
	byNumber      = "number"      // node, pending release: unique
	byVNI         = "vni"         // network, pending release: unique
	byIngress     = "ingress"     // network: unique, the ingress network; service: those with ports in the routing mesh
	byNetwork     = "network"     // pending release: unique, the removed network
	byOutbound    = "outbound"    // service: those with an outbound gateway
	byScaled      = "scaled"      // service: those that scale by their load
	byIngressPort = "ingressport" // service
	byHostPort    = "hostport"    // service
	byAddress     = "address"     // service: virtual IPs, unique; task: live tasks only, unique; pending release
	byService     = "service"     // task; volume binding: the names of the services with a claim
	byNode        = "node"        // task, volume binding, volume move; volume: the nodes that must know it
	byPaths       = "paths"       // service: those with watched paths; volume binding: those of paths
	byHost        = "host"        // service: the host names of the HTTP proxy
	byVolume      = "volume"      // node, volume move: the names of local volumes
)

// ingressKey is the only key of the ingress indexes.
const ingressKey = "ingress"

// byUse returns the index of services and live tasks by the objects of a kind that they use: by ids or names,
// whichever KindInfo.UsedBy returns.
func byUse(kind api.Kind) string { return "uses " + string(kind) }

// ownIndexes holds the indexes that only one kind has.
var ownIndexes = map[api.Kind][]*memdb.IndexSchema{
	api.KindNode: {
		index(byNumber, true, func(n *api.Node) []string { return optionalNumberKey(n.Number) }),
		index(byVolume, false, localVolumes),
	},
	api.KindNetwork: {
		index(byVNI, true, func(n *api.Network) []string { return optionalNumberKey(n.VNI) }),
		index(byIngress, true, networkIngress),
	},
	api.KindService: {
		index(byIngress, false, serviceIngress),
		index(byPaths, false, func(s *api.Service) []string { return pathsKey(len(s.WatchedPaths()) > 0) }),
		index(byScaled, false, serviceScaled),
		index(byOutbound, false, serviceOutbound),
		index(byIngressPort, false,
			func(s *api.Service) []string { return ports(s, swarm.PortConfigPublishModeIngress) }),
		index(byHostPort, false, func(s *api.Service) []string { return ports(s, swarm.PortConfigPublishModeHost) }),
		index(byAddress, true, virtualIPs),
		index(byHost, false, hostNames),
	},
	api.KindTask: {
		index(byService, false, func(t *api.Task) []string { return optionalKey(t.ServiceID) }),
		index(byNode, false, func(t *api.Task) []string { return optionalKey(t.NodeID) }),
		index(byAddress, true, taskAddresses),
	},
	api.KindVolume: {
		index(byNode, false, (*api.ClusterVolume).NodesOf),
	},
	api.KindVolumeBinding: {
		index(byNode, false, func(b *api.VolumeBinding) []string { return optionalKey(b.NodeID) }),
		index(byService, false, claimingServices),
		index(byPaths, false, func(b *api.VolumeBinding) []string { return pathsKey(api.IsHostPath(b.Volume)) }),
	},
	api.KindVolumeMove: {
		index(byNode, false, func(m *api.VolumeMove) []string { return distinct([]string{m.From, m.To}) }),
		index(byVolume, false, func(m *api.VolumeMove) []string { return m.Volumes }),
	},
	api.KindVolumeStandby: {
		index(byNode, false, func(s *api.VolumeStandby) []string { return distinct([]string{s.From, s.To}) }),
		index(byVolume, false, func(s *api.VolumeStandby) []string { return s.Volumes }),
	},
	api.KindPendingRelease: {
		index(byNetwork, true, removedNetwork),
		index(byVNI, true, removedVNI),
		index(byNumber, true, func(r *api.PendingRelease) []string { return optionalNumberKey(r.Number) }),
		index(byAddress, false, pendingAddresses),
	},
}

func indexesByUse() (indexes []*memdb.IndexSchema) {
	for _, kind := range api.Kinds {
		if kind.UsedBy != nil {
			keys := func(user api.Object) []string { return usedBy(user, kind) }
			indexes = append(indexes, index(byUse(kind.Kind), false, keys))
		}
	}
	return indexes
}

// schema describes the tables; a table is named after its kind.
func schema() *memdb.DBSchema {
	tables := map[string]*memdb.TableSchema{}
	for _, kind := range api.Kinds {
		indexes := append(slices.Clip(ownIndexes[kind.Kind]),
			&memdb.IndexSchema{Name: byID, Unique: true, Indexer: idIndex{}},
			index(byName, !kind.SharedNames, func(o api.Object) []string { return optionalKey(o.ObjectName()) }))
		if kind.Kind == api.KindService || kind.Kind == api.KindTask {
			indexes = append(indexes, indexesByUse()...)
		}
		t := &memdb.TableSchema{Name: string(kind.Kind), Indexes: map[string]*memdb.IndexSchema{}}
		for _, x := range indexes {
			t.Indexes[x.Name] = x
		}
		tables[t.Name] = t
	}
	return &memdb.DBSchema{Tables: tables}
}

// keyEnd ends every key, so that no key is a prefix of another. Ids and names that contain it are refused.
const keyEnd = "\x00"

// idIndex is the primary index of every table.
type idIndex struct{}

func (idIndex) FromObject(raw any) (bool, []byte, error) {
	return true, []byte(raw.(api.Object).ObjectID() + keyEnd), nil
}

func (idIndex) FromArgs(args ...any) ([]byte, error) {
	prefix, err := idIndex{}.PrefixFromArgs(args...)
	return append(prefix, keyEnd...), err
}

func (idIndex) PrefixFromArgs(args ...any) ([]byte, error) {
	if len(args) != 1 {
		return nil, fmt.Errorf("an index takes one key, got %d", len(args))
	}
	key, ok := args[0].(string)
	if !ok {
		return nil, fmt.Errorf("an index key is a string, got %T", args[0])
	}
	return []byte(key), nil
}

// keysIndex is a secondary index. It lists an object under each of its keys.
type keysIndex[T api.Object] struct{ keys func(T) []string }

func index[T api.Object](name string, unique bool, keys func(T) []string) *memdb.IndexSchema {
	return &memdb.IndexSchema{Name: name, Unique: unique, AllowMissing: true, Indexer: keysIndex[T]{keys}}
}

func (x keysIndex[T]) FromObject(raw any) (bool, [][]byte, error) {
	keys := x.keys(raw.(T))
	out := make([][]byte, len(keys))
	for i, k := range keys {
		out[i] = []byte(k + keyEnd)
	}
	return len(out) > 0, out, nil
}

func (x keysIndex[T]) FromArgs(args ...any) ([]byte, error) { return idIndex{}.FromArgs(args...) }

func optionalKey(key string) []string {
	if key == "" {
		return nil
	}
	return []string{key}
}

func optionalNumberKey(n uint32) []string {
	if n == 0 {
		return nil
	}
	return []string{strconv.FormatUint(uint64(n), 10)}
}

// fewKeys is the number of keys up to which comparing each with all others is quicker than a map.
const fewKeys = 16

// distinct returns the keys without repetitions, in their order: an index must not get a key twice.
func distinct(keys []string) []string {
	if len(keys) <= fewKeys {
		out := keys[:0]
		for _, key := range keys {
			if !slices.Contains(out, key) {
				out = append(out, key)
			}
		}
		return out
	}
	seen := make(map[string]bool, len(keys))
	return slices.DeleteFunc(keys, func(key string) bool {
		twice := seen[key]
		seen[key] = true
		return twice
	})
}

func networkIngress(n *api.Network) []string {
	if n.Spec.Ingress {
		return []string{ingressKey}
	}
	return nil
}

// usedBy returns the objects of a kind that a service or a live task uses, each once.
func usedBy(user api.Object, kind *api.KindInfo) (keys []string) {
	if t, ok := user.(*api.Task); ok && !t.Alive() {
		return nil
	}
	for _, ref := range kind.UsedBy(user) {
		if ref != "" {
			keys = append(keys, ref)
		}
	}
	return distinct(keys)
}

// taskNetworks returns the networks that a live task is attached to.
func taskNetworks(t *api.Task) []string { return usedBy(t, api.KindNetwork.Info()) }

func serviceIngress(s *api.Service) []string {
	if api.ClaimsPorts(s) {
		return []string{ingressKey}
	}
	return nil
}

func serviceOutbound(s *api.Service) []string {
	if s.Spec.Labels[labels.Outbound] != "" {
		return []string{byOutbound}
	}
	return nil
}

func serviceScaled(s *api.Service) []string {
	if s.Scaled != nil {
		return []string{byScaled}
	}
	return nil
}

// ports returns the published ports that the service asks for or has been given, in one publish mode.
func ports(s *api.Service, mode swarm.PortConfigPublishMode) (keys []string) {
	each := func(list []swarm.PortConfig) {
		for _, p := range list {
			if p.PublishedPort != 0 && api.WithPortDefaults(p).PublishMode == mode {
				keys = append(keys, api.PortKeyOf(p).String())
			}
		}
	}
	if s.Spec.EndpointSpec != nil {
		each(s.Spec.EndpointSpec.Ports)
	}
	each(s.Endpoint.Ports)
	return distinct(keys)
}

func virtualIPs(s *api.Service) (keys []string) {
	for _, v := range s.Endpoint.VirtualIPs {
		if v.Addr.IsValid() {
			keys = append(keys, addressKey(v.NetworkID, v.Addr.Addr()))
		}
	}
	return distinct(keys)
}

// addressKey returns the key of an address in a network. An IPv4 address and its IPv4-mapped IPv6 form have the same
// key.
func addressKey(network string, addr netip.Addr) string {
	raw := addr.As16()
	return network + keyEnd + string(raw[:])
}

func taskAddresses(t *api.Task) (keys []string) {
	if !t.Alive() {
		return nil
	}
	for i := range t.NetworksAttachments {
		a := &t.NetworksAttachments[i]
		for _, prefix := range a.Addresses {
			if prefix.IsValid() && !t.Withholds(a.Network.ID) {
				keys = append(keys, addressKey(a.Network.ID, prefix.Addr()))
			}
		}
	}
	return distinct(keys)
}
