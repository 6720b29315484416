package containers

import (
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

// Place is what the node gives a container for one start, as the managers give addresses on overlay networks.
type Place struct {
	// Local is true if the container is on no overlay network, so that the node makes its task itself.
	Local bool `json:",omitempty"`
	// Attachments are the addresses on the node's own networks, and Interfaces the names of the links there, by network
	// id. A link keeps its name while others come and go.
	Attachments []swarm.NetworkAttachment `json:",omitempty"`
	Interfaces  map[string]string         `json:",omitempty"`
	Bindings    []api.Binding             `json:",omitempty"`
	// Namespace is the path of another container's network namespace, "" if this one has its own.
	Namespace string `json:",omitempty"`
}

// placed returns the records of the containers that have their place now, except one. The caller holds placing.
func (s *Store) placed(ctx context.Context, except *entry) (out []Record) {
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

// place returns a place for the record's networks that differs from those of the others. It keeps the addresses and
// links that the container has at before.
func (s *Store) place(ctx context.Context, r Record, before Place, others []Record) (p Place, err error) {
	p.Local = len(overlaysOf(r.Request.Networks)) == 0
	for _, n := range r.Request.Networks {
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
		}
	}
	if len(r.Request.Networks) == 0 {
		p.Attachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkNone).Network}}
	}
	p.Interfaces = nameInterfaces(r.Request.Networks, before.Interfaces)
	return p, nil
}

func gwPriorities(networks []Network) map[string]int {
	priorities := map[string]int{}
	for _, n := range networks {
		priorities[n.Target] = n.GwPriority
	}
	return priorities
}

// checkWayOut returns an error if published ports cannot work, because their replies would not pass the host.
func checkWayOut(r Request, attachments []swarm.NetworkAttachment) error {
	out := api.WayOut(attachments, gwPriorities(r.Networks))
	if out == nil || api.IsBridge(&out.Network) || !publishes(r) {
		return nil
	}
	return api.Errorf(api.Invalid, "published ports have no effect, because clients reach the container at its own "+
		"address on the %s network %s: to publish ports, put it on a bridge network too, with no lower gw-priority",
		out.Network.DriverState.Name, out.Network.Spec.Name)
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
	if err := checkWayOut(r.Request, attachments); err != nil {
		return err.Error()
	}
	return ""
}

// share returns the place of a container in the network of another one.
func (s *Store) share(ctx context.Context, id string) (Place, error) {
	st, err := s.cfg.Runtime.Get(ctx, id)
	if err != nil || st.State != runtime.Running {
		return Place{}, api.Errorf(api.Conflict, "cannot join network namespace of container %.12s: it is not "+
			"running: start it first", id)
	}
	spec, err := s.cfg.Runtime.Spec(ctx, id)
	p := Place{Local: true, Namespace: spec.NetNS}
	if spec.NetNS == "" {
		p.Attachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkHost).Network}}
	}
	return p, err
}

// attachment returns addresses on a bridge network that none of the others has.
func (s *Store) attachment(n Network, before Place, others []Record) (at swarm.NetworkAttachment, err error) {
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
	holders := map[netip.Addr]string{}
	for _, o := range others {
		if i := slices.IndexFunc(o.Place.Attachments, on); i >= 0 {
			for _, p := range o.Place.Attachments[i].Addresses {
				holders[p.Addr()] = o.Name
			}
		}
	}
	for _, a := range n.Addrs {
		if holders[a] != "" {
			return at, api.Errorf(api.Conflict, "Address already in use: container %s has %s on network %s: stop it, "+
				"or choose another address", holders[a], a, bridge.Spec.Name)
		}
	}
	chosen := s.chosenAddresses(n.Target)
	at.Network = bridge.Network
	at.Addresses, err = alloc.LocalAddresses(bridge, n.Addrs,
		func(a netip.Addr) bool { return holders[a] != "" || chosen[a] })
	return at, err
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

// nameInterfaces returns the names of the links on bridge networks: the one that the client has chosen, or that the
// link had before, or else the lowest ethN that comes after those of overlay networks.
func nameInterfaces(networks []Network, before map[string]string) map[string]string {
	names, taken := map[string]string{}, slices.Collect(maps.Values(before))
	for _, n := range networks {
		taken = append(taken, n.DriverOpts[api.InterfaceNameOption])
	}
	next := len(overlaysOf(networks))
	for _, n := range networks {
		name := n.DriverOpts[api.InterfaceNameOption]
		if name == "" {
			name = before[n.Target]
		}
		for ; n.Bridge && name == ""; next++ {
			if free := "eth" + strconv.Itoa(next); !slices.Contains(taken, free) {
				name = free
			}
		}
		if n.Bridge {
			names[n.Target] = name
		}
	}
	return names
}

// LocalTasks implements agent.Serviceless.
func (s *Store) LocalTasks() map[string]*api.Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	tasks := map[string]*api.Task{}
	for _, e := range s.entries {
		if r := &e.record; r.Wanted && r.Place.Local {
			t := &api.Task{OnNode: &api.OnNode{Local: true}}
			t.ID, t.DesiredState, t.Spec.Runtime = r.TaskID, swarm.TaskStateRunning, swarm.RuntimeNetworkAttachment
			t.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: r.ID}
			tasks[t.ID] = t
		}
	}
	return tasks
}

// Complete implements agent.Serviceless.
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
	e.record.Attachments = slices.Concat(t.NetworksAttachments, e.record.Place.Attachments)
	r, whole := e.record, *t
	spec := r.Request.Spec
	spec.Image = r.image()
	if r.Request.Config != nil {
		spec.Healthcheck = r.Request.Config.Healthcheck
	}
	whole.Name, whole.NetworksAttachments = r.Name, r.Attachments
	whole.Spec.ContainerSpec, whole.Spec.Resources, whole.Spec.LogDriver = &spec, r.Request.Limits, r.Request.LogDriver
	whole.OnNode = &api.OnNode{Local: r.Place.Local, Bindings: r.Place.Bindings, Namespace: r.Place.Namespace,
		MACs: map[string]string{}, Links: map[string]string{}, GwPriorities: gwPriorities(r.Request.Networks)}
	whole.Spec.Networks = nil
	for _, n := range r.Request.Networks {
		if n.Bridge {
			n.DriverOpts = map[string]string{api.InterfaceNameOption: r.Place.Interfaces[n.Target],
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
