// Package bridges stores the local networks of a node: the default bridge, and the networks that users create with the
// bridge, macvlan and ipvlan drivers. It also allocates their subnets. It never configures the kernel, and does not
// track which containers are attached to a network.
package bridges

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/internal/durable"
)

// networksMax bounds the networks of a node. Each adds rules that the packets of all containers pass.
const networksMax = 1000

// DefaultID is the id of the default bridge.
var DefaultID = api.PredefinedNetworkID(network.NetworkBridge)

// usualSubnet is the first of the pools. It is kept for the default bridge, where people expect it.
var usualSubnet = netip.MustParsePrefix("172.17.0.0/16")

// Config of a Store.
type Config struct {
	// Dir has a file for each network.
	Dir    string
	InUse  func() (InUse, error)
	Logger *slog.Logger
	// DefaultAddr is the host's address on the default bridge, invalid for any. Pools are nil for Docker's.
	DefaultAddr netip.Prefix
	Pools       []alloc.LocalPool
}

// InUse is what a new network must leave alone.
type InUse struct {
	// Overlays are the subnets of the node's overlay networks. Routes are the destinations of the host's routes.
	Overlays, Routes []netip.Prefix
	// Gateway is the subnet of the gateway bridge.
	Gateway netip.Prefix
	// Hosts has the addresses by which others reach this host, and those of the other nodes, each with whose it is:
	// "node h2".
	Hosts map[netip.Addr]string
}

// check rejects a network that overlaps the gateway subnet, and a bridge whose subnet would take the route to one of
// Hosts. A network with a parent has no route.
func (u InUse) check(n *api.Network) error {
	if n.Spec.IPAMOptions == nil {
		return nil
	}
	for _, c := range n.Spec.IPAMOptions.Configs {
		if c.Subnet.Overlaps(u.Gateway) {
			return api.Errorf(api.Invalid, "invalid network config: network %s cannot use the subnet %s, which "+
				"overlaps this node's gateway subnet %s: choose another subnet, or start shoald with another "+
				"--gateway-subnet", n.Spec.Name, c.Subnet, u.Gateway)
		}
	}
	if d := n.Spec.DriverConfiguration; d != nil && (api.HasParent(d.Name) || d.Name == api.DriverConfigOnly) {
		return nil
	}
	for _, addr := range slices.SortedFunc(maps.Keys(u.Hosts), netip.Addr.Compare) {
		for _, c := range n.Spec.IPAMOptions.Configs {
			if c.Subnet.Contains(addr) {
				return api.Errorf(api.Invalid, "subnet %s of network %s contains the address %s of %s, which a "+
					"bridge would make unreachable: choose another subnet, or use -d macvlan to put containers on "+
					"that segment", c.Subnet, n.Spec.Name, addr, u.Hosts[addr])
			}
		}
	}
	return nil
}

// Store has the networks. It is safe for concurrent use.
type Store struct {
	cfg Config

	writing sync.Mutex
	mu      sync.Mutex
	list    []*api.Network // by id; replaced and never changed, as its items
}

// Open returns a Store with the networks of an earlier run. It leaves out those whose file is damaged.
func Open(cfg Config) (*Store, error) {
	entries, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the node's networks: %w", err)
	}
	s := &Store{cfg: cfg}
	for _, e := range entries {
		id, is := strings.CutSuffix(e.Name(), ".json")
		if !is {
			continue
		}
		n := &api.Network{}
		err := durable.ReadJSON(s.path(id), n, func() error {
			if n.ID != id || n.IPAMOptions == nil || len(n.IPAMOptions.Configs) == 0 {
				return errors.New("the saved network has the wrong network ID or no subnet")
			}
			return nil
		})
		if err != nil {
			cfg.Logger.Error("failed to load a network: re-create it with the same name so that its containers can "+
				"start", "file", s.path(id), "error", err)
			continue
		}
		s.list = append(s.list, n)
	}
	return s, nil
}

func (s *Store) path(id string) string { return filepath.Join(s.cfg.Dir, id+".json") }

// List returns the networks, sorted by id. The default bridge is missing until a container has asked for it. The caller
// must not change them.
func (s *Store) List() []*api.Network {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list
}

// Find returns the network with an id, a name or the unique beginning of an id. It makes the default bridge when that
// is first asked for.
func (s *Store) Find(ref string) (*api.Network, error) {
	n, err := s.find(ref)
	if api.KindOf(err) != api.NotFound || ref != network.NetworkBridge && ref != DefaultID {
		return n, err
	}
	n = &api.Network{}
	n.ID, n.Spec.Name = DefaultID, network.NetworkBridge
	if a := s.cfg.DefaultAddr; a.IsValid() {
		n.Spec.IPAMOptions = &swarm.IPAMOptions{Configs: []swarm.IPAMConfig{{Subnet: a.Masked(), Gateway: a.Addr()}}}
	}
	if err := s.Create(n); err != nil && api.KindOf(err) != api.Conflict { // or else another caller was faster
		return nil, err
	}
	return s.find(ref)
}

// OutdatedDefault returns the default bridge if it has another address than DefaultAddr, else nil. Once it is removed,
// Find makes it again.
func (s *Store) OutdatedDefault() *api.Network {
	n, err := s.find(DefaultID)
	if err != nil || !s.cfg.DefaultAddr.IsValid() {
		return nil
	}
	if c := n.IPAMOptions.Configs[0]; netip.PrefixFrom(c.Gateway, c.Subnet.Bits()) == s.cfg.DefaultAddr {
		return nil
	}
	return n
}

func (s *Store) find(ref string) (*api.Network, error) {
	var exact, named, begin []*api.Network
	for _, n := range s.List() {
		switch {
		case n.ID == ref:
			exact = append(exact, n)
		case n.Spec.Name == ref:
			named = append(named, n)
		case len(ref) >= shortID && strings.HasPrefix(n.ID, ref): // a shorter one may be the name of an overlay
			begin = append(begin, n)
		}
	}
	return api.Pick("network", ref, exact, named, begin)
}

// shortID is how much of an id docker network ls shows.
const shortID = 12

// Create gives a network its subnets and stores it. The network has its id and its specification, and belongs to the
// store from then on.
func (s *Store) Create(n *api.Network) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	list := s.List()
	if len(list) >= networksMax {
		return api.Errorf(api.Invalid, "this node has reached its limit of %d networks: remove unused networks with "+
			"docker network prune", len(list))
	}
	used, err := s.cfg.InUse()
	if err != nil {
		return fmt.Errorf("find the subnets that are in use: %w", err)
	}
	taken, routes := used.Overlays, append(used.Routes, used.Gateway)
	for _, other := range list {
		if other.Spec.Name == n.Spec.Name {
			return api.Errorf(api.Conflict, "network with name %s already exists", n.Spec.Name)
		}
		if api.IsConfigOnly(other) {
			continue
		}
		if d := n.Spec.DriverConfiguration; d != nil && excludes(*d, other.DriverState) {
			return api.Errorf(api.Conflict, "the %s network %s already uses the parent interface %s, and a parent "+
				"supports only one driver and one ipvlan mode: use the same driver and mode, or another parent",
				other.DriverState.Name,
				other.Spec.Name, d.Options[api.ParentOption])
		}
		for _, c := range other.IPAMOptions.Configs {
			taken = append(taken, c.Subnet)
		}
	}
	switch {
	case n.ID == DefaultID:
	case s.cfg.DefaultAddr.IsValid():
		taken = append(taken, s.cfg.DefaultAddr.Masked())
	case len(s.cfg.Pools) == 0:
		routes = append(routes, usualSubnet)
	}
	configOnly := cmp.Or(n.Spec.DriverConfiguration, &swarm.Driver{}).Name == api.DriverConfigOnly
	if configOnly {
		taken = nil // it reserves no subnet
	}
	configs, err := alloc.LocalSubnets(n, s.cfg.Pools, taken, routes)
	if err = cmp.Or(err, used.check(n)); err != nil {
		return err
	}
	if configOnly {
		configs = n.Spec.IPAMOptions.Configs // without a default gateway, which would hide that of another node
	}
	n.CreatedAt, n.Spec.Scope, n.DriverState.Name = time.Now(), api.ScopeLocal, api.DriverBridge
	n.IPAMOptions = &swarm.IPAMOptions{Driver: swarm.Driver{Name: "default"}, Configs: configs}
	if n.Spec.IPAMOptions != nil {
		n.IPAMOptions.Driver.Options = n.Spec.IPAMOptions.Driver.Options
	}
	if d := n.Spec.DriverConfiguration; d != nil {
		n.DriverState = *d
	}
	if err := errors.Join(durable.MkdirAll(s.cfg.Dir, 0o700), durable.WriteJSON(s.path(n.ID), n)); err != nil {
		return fmt.Errorf("save the record of network %s: %w", n.Spec.Name, err)
	}
	s.replace(append(slices.Clone(list), n))
	return nil
}

// excludes reports whether two networks want one parent in ways that it cannot serve both.
func excludes(a, b swarm.Driver) bool {
	differs := func(option, usual string) bool {
		return cmp.Or(a.Options[option], usual) != cmp.Or(b.Options[option], usual)
	}
	return api.HasParent(a.Name) && !differs(api.ParentOption, "") &&
		(a.Name != b.Name || differs(api.IPvlanModeOption, "l2") || differs(api.IPvlanFlagOption, "bridge"))
}

// Remove removes the network with an id. One that is not there is no error.
func (s *Store) Remove(id string) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if err := durable.RemoveAll(s.path(id)); err != nil {
		return fmt.Errorf("remove the record of network %s: %w", id, err)
	}
	s.replace(slices.DeleteFunc(slices.Clone(s.List()), func(n *api.Network) bool { return n.ID == id }))
	return nil
}

func (s *Store) replace(list []*api.Network) {
	slices.SortFunc(list, func(a, b *api.Network) int { return strings.Compare(a.ID, b.ID) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.list = list
}
