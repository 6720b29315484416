package containers

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/node/runtime"
)

// Allocation contains the addresses, ports and interface names that the node assigns to one run of a container.
type Allocation struct {
	// Local is true if the container is on no overlay network, so that the node makes its task itself.
	Local bool `json:",omitempty"`
	// Attachments are the addresses on the node's own networks. Interfaces holds the names of all interfaces, by
	// network ID or gatewayKey, so that an interface keeps its name when networks change. Earlier releases recorded
	// only the names on bridges.
	Attachments []swarm.NetworkAttachment `json:",omitempty"`
	Interfaces  map[string]string         `json:",omitempty"`
	Bindings    []api.Binding             `json:",omitempty"`
	// Namespace is the path of another container's network namespace, "" if this one has its own.
	Namespace string `json:",omitempty"`
}

// allocated returns the records of the other containers that have an allocation. The caller holds allocating.
func (s *Store) allocated(ctx context.Context, except *entry) (out []Record) {
	s.mu.Lock()
	var started []Record
	for _, e := range s.entries {
		switch {
		case e == except || !e.record.Wanted:
		case e.starting:
			out = append(out, e.record)
		default:
			started = append(started, e.record)
		}
	}
	s.mu.Unlock()
	for _, r := range started { // a client may learn of an exit before the record has it
		if st, err := s.cfg.Runtime.Get(ctx, r.ID); err != nil || st.State != runtime.Exited {
			out = append(out, r)
		}
	}
	return out
}

// allocate returns an allocation for the record's networks that differs from those of the others. It keeps the
// addresses and links that the container has at before.
func (s *Store) allocate(ctx context.Context, r Record, before Allocation, others []Record) (p Allocation, err error) {
	p.Local = len(overlaysOf(r.Request.Networks)) == 0
	for i, n := range r.Request.Networks {
		other, shares := strings.CutPrefix(n.Target, SharePrefix)
		switch predefined := api.PredefinedNetwork(n.Target); {
		case shares:
			return s.share(ctx, other)
		case predefined != nil:
			p.Attachments = append(p.Attachments, swarm.NetworkAttachment{Network: predefined.Network})
		case n.Bridge:
			at, err := s.attachment(n, before, others)
			if err != nil {
				return p, err
			}
			p.Attachments = append(p.Attachments, at)
		default:
			if err := checkAddrsUnused(n, r.NetworkNames[i], addressHolders(n.Target, others)); err != nil {
				return p, err
			}
		}
	}
	if len(r.Request.Networks) == 0 {
		p.Attachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkNone).Network}}
	}
	p.Interfaces = nameInterfaces(r.Request.Networks, p.Attachments, before.Interfaces)
	return p, nil
}

func gwPriorities(networks []Network) map[string]int {
	priorities := map[string]int{}
	for _, n := range networks {
		priorities[n.Target] = n.GwPriority
	}
	return priorities
}

// checkDefaultRoute returns an error if published ports cannot work, because their replies would not pass the host.
func checkDefaultRoute(r Request, attachments []swarm.NetworkAttachment) error {
	out := api.DefaultRoute(attachments, gwPriorities(r.Networks))
	if out == nil || api.IsBridge(&out.Network) || !publishes(r) {
		return nil
	}
	return api.Errorf(api.Invalid, "published ports have no effect, because clients reach the container at its own "+
		"address on the %s network %s: to publish ports, also connect it to a bridge network with an equal or higher "+
		"gw-priority", out.Network.DriverState.Name, out.Network.Spec.Name)
}

// PortsWarning says why a container's ports are not published, and returns "" if they are.
func (s *Store) PortsWarning(id string) string {
	r, _ := s.Get(id)
	var attachments []swarm.NetworkAttachment
	for _, n := range r.Request.Networks {
		if bridge, err := s.cfg.Bridges.Find(n.Target); n.Bridge && err == nil {
			attachments = append(attachments, swarm.NetworkAttachment{Network: bridge.Network})
		}
	}
	if err := checkDefaultRoute(r.Request, attachments); err != nil {
		return err.Error()
	}
	return ""
}

// share returns the allocation of a container in the network of another one.
func (s *Store) share(ctx context.Context, id string) (Allocation, error) {
	st, err := s.cfg.Runtime.Get(ctx, id)
	if err != nil || st.State != runtime.Running {
		return Allocation{}, api.Errorf(api.Conflict, "cannot join network namespace of container %.12s: it is not "+
			"running: start it first", id)
	}
	spec, err := s.cfg.Runtime.Spec(ctx, id)
	p := Allocation{Local: true, Namespace: spec.NetNS}
	if spec.NetNS == "" {
		p.Attachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkHost).Network}}
	}
	return p, err
}

// attachment returns addresses on a bridge network that none of the others has.
func (s *Store) attachment(n Network, before Allocation, others []Record) (at swarm.NetworkAttachment, err error) {
	on := func(a swarm.NetworkAttachment) bool { return a.Network.ID == n.Target }
	if i := slices.IndexFunc(before.Attachments, on); i >= 0 {
		return before.Attachments[i], nil
	}
	bridge, err := s.cfg.Bridges.Find(n.Target)
	if err != nil {
		return at, err
	}
	if err := checkParent(bridge.DriverState); err != nil { // the agent would wait for it
		return at, err
	}
	holders := addressHolders(n.Target, others)
	if err := checkAddrsUnused(n, bridge.Spec.Name, holders); err != nil {
		return at, err
	}
	chosen := s.chosenAddresses(n.Target)
	at.Network = bridge.Network
	at.Addresses, err = alloc.LocalAddresses(bridge, n.Addrs,
		func(a netip.Addr) bool { return holders[a] != "" || chosen[a] })
	return at, err
}

// addressHolders returns the names of the containers by their addresses on a network.
func addressHolders(networkID string, containers []Record) map[netip.Addr]string {
	holders := map[netip.Addr]string{}
	for _, r := range containers {
		for _, at := range r.Allocation.Attachments {
			for _, p := range at.Addresses {
				if at.Network.ID == networkID {
					holders[p.Addr()] = r.Name
				}
			}
		}
		for _, at := range r.Attachments { // overlay networks; for the node's own networks, Allocation is more recent
			for _, p := range at.Addresses {
				if at.Network.ID == networkID && !api.IsLocalNetwork(&at.Network) {
					holders[p.Addr()] = r.Name
				}
			}
		}
	}
	return holders
}

func checkAddrsUnused(n Network, name string, holders map[netip.Addr]string) error {
	for _, a := range n.Addrs {
		if holders[a] != "" {
			return api.Errorf(api.Conflict, "Address already in use: container %s uses %s on network %s: stop that "+
				"container, or choose another address", holders[a], a, name)
		}
	}
	return nil
}

// chosenAddresses returns the addresses that users have chosen on a network, also for containers that do not run.
// Docker gives these to whoever starts first.
func (s *Store) chosenAddresses(networkID string) map[netip.Addr]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	chosen := map[netip.Addr]bool{}
	for _, e := range s.entries {
		for _, n := range e.record.Request.Networks {
			for _, a := range n.Addrs {
				chosen[a] = chosen[a] || n.Target == networkID
			}
		}
	}
	return chosen
}

// gatewayKey is the key in Allocation.Interfaces of the interface on the gateway bridge.
const gatewayKey = "gateway"

// nameInterfaces returns the interface names for a container with these networks and these attachments to the node's
// own networks. An interface has the name that the client chose, or the name that it had before, or else the lowest
// free ethN. Overlay networks come first, and the gateway bridge comes last.
func nameInterfaces(networks []Network, local []swarm.NetworkAttachment, before map[string]string) map[string]string {
	var overlays, bridges []string
	chosen := map[string]string{}
	for _, n := range networks {
		chosen[n.Target] = n.DriverOpts[api.InterfaceNameOption]
		if isOverlay(n) {
			overlays = append(overlays, n.Target)
		} else if n.Bridge {
			bridges = append(bridges, n.Target)
		}
	}
	keys := slices.Concat(overlays, bridges)
	if len(overlays) > 0 && api.DefaultRoute(local, gwPriorities(networks)) == nil {
		keys = append(keys, gatewayKey)
	}
	taken := slices.AppendSeq(slices.Collect(maps.Values(before)), maps.Values(chosen))
	names, next := map[string]string{}, 0
	for _, key := range keys {
		name := cmp.Or(chosen[key], before[key])
		for ; name == ""; next++ {
			if free := "eth" + strconv.Itoa(next); !slices.Contains(taken, free) {
				name = free
			}
		}
		names[key] = name
	}
	return names
}

// LocalTasks implements agent.Standalone.
func (s *Store) LocalTasks() map[string]*api.Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	tasks := map[string]*api.Task{}
	for _, e := range s.entries {
		if r := &e.record; r.Wanted && r.Allocation.Local {
			t := &api.Task{OnNode: &api.OnNode{Local: true}}
			t.ID, t.DesiredState, t.Spec.Runtime = r.TaskID, swarm.TaskStateRunning, swarm.RuntimeNetworkAttachment
			t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: r.ID}
			tasks[t.ID] = t
		}
	}
	return tasks
}

// Complete implements agent.Standalone.
func (s *Store) Complete(t *api.Task) *api.Task {
	at := t.Spec.NetworkAttachmentSpec
	if at == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[at.ContainerID]
	if e == nil || e.record.TaskID != t.ID || !e.record.Wanted {
		return nil
	}
	if !slices.Equal(e.assigned, networkIDs(t.NetworksAttachments)) {
		e.assigned = networkIDs(t.NetworksAttachments)
		e.notify()
	}
	e.record.Attachments = slices.Concat(e.record.requested(t.NetworksAttachments), e.record.Allocation.Attachments)
	r, whole := e.record, *t
	spec := r.Request.Spec
	spec.Image = r.image()
	if r.Request.Config != nil {
		spec.Healthcheck = r.Request.Config.Healthcheck
	}
	whole.Name, whole.NetworksAttachments = r.Name, r.Attachments
	whole.Spec.ContainerSpec, whole.Spec.Resources, whole.Spec.LogDriver = &spec, r.Request.Limits, r.Request.LogDriver
	whole.OnNode = &api.OnNode{Local: t.IsLocal(), Bindings: r.Allocation.Bindings, Namespace: r.Allocation.Namespace,
		MACs: map[string]string{}, Links: map[string]string{}, GwPriorities: gwPriorities(r.Request.Networks),
		GatewayInterface: r.Allocation.Interfaces[gatewayKey]}
	whole.Spec.Networks = nil
	for _, n := range r.Request.Networks {
		if name := r.Allocation.Interfaces[n.Target]; name != "" {
			n.DriverOpts = map[string]string{api.InterfaceNameOption: name,
				api.EndpointSysctlsOption: n.DriverOpts[api.EndpointSysctlsOption]}
		}
		whole.Spec.Networks = append(whole.Spec.Networks, n.NetworkAttachmentConfig)
		whole.OnNode.MACs[n.Target] = n.MAC
		for _, link := range n.Links {
			name, alias := ParseLink(link)
			whole.OnNode.Links[alias] = name
		}
	}
	return &whole
}

// ParseLink reads NAME, NAME:ALIAS, or what docker inspect shows: /NAME:/OWN/ALIAS.
func ParseLink(link string) (name, alias string) {
	name, alias, _ = strings.Cut(strings.TrimPrefix(link, "/"), ":")
	if alias = alias[strings.LastIndex(alias, "/")+1:]; alias == "" {
		alias = name
	}
	return name, alias
}
