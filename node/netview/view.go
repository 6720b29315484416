// Package netview serves the diagnostic API routes under /shoal/ that netctl and the web UI display: endpoints, load
// balancer tables, DNS names, overlay networks, tunnels, gossip, drift, packet traces, traffic and resource usage. It
// forwards a request for another node to that node, and merges the responses of all nodes for cluster-wide views.
//
// The package owns the traffic counters (Meter), and package diag declares the responses. It never changes the cluster
// state or the network configuration. It sends test packets only for a requested live trace or connectivity test.
package netview

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/dataplane/lb"
	"shoal/node/diag"
	"shoal/node/netsync"
	"shoal/node/plan"
	"shoal/overlay/endpoint"
	"shoal/overlay/gossip"
	"shoal/overlay/selftest"
)

// errNoCluster is the response of a view that requires a cluster.
var errNoCluster = api.Errorf(api.Unavailable,
	"this node is not part of a cluster: run netctl swarm init or netctl swarm join first")

// Discovery is the node's part of the gossip.
type Discovery interface {
	// View returns the current endpoint table.
	View() *endpoint.View
	GossipStats() gossip.Stats
	// GossipStep returns the last step of a change of the gossip keys that this node has completed.
	GossipStep() uint64
}

// Sources has what the views read. It is nil on a node without a network.
type Sources struct {
	Discovery
	NodeID string
	Syncer *netsync.Syncer
	// Standalone is set outside a cluster, where there is no Prober.
	Standalone bool
	Prober     *selftest.Prober
	// Cluster, Networks, Services, Tasks and Nodes are the objects that the managers sent to this node.
	Cluster  *api.Cluster
	Networks map[string]*api.Network
	Services map[string]*api.Service
	Tasks    map[string]*api.Task
	Nodes    map[string]*api.Node
	// Manager is the state of the whole cluster. It is nil on workers.
	Manager *store.View
	// CatchingUp is set while Manager is incomplete. A manager that starts without quorum has only its last snapshot.
	CatchingUp bool
	Balancer   lb.Driver
	// FastPath carries frames past the bridges. It is nil if they take the way over these.
	FastPath netsync.FastPath
	// Why is the reason for the choice of the balancer, and WhyDataPath that for the choice of the data path.
	Why, WhyDataPath string
	// SNAT is the reason why this node's kernel must masquerade clients of published ports, nil if it need not, and
	// NoEncryption the reason why the node cannot encrypt networks, nil if it can.
	SNAT, NoEncryption error
	// Peers queries other nodes. It is nil if that is not possible.
	Peers Peers
	// Meter counts the use of services. It lives longer than the Sources, which are made for each request.
	Meter *Meter
	// Sampler has what the node and its tasks use. It is nil outside a cluster.
	Sampler Sampler
	// Proxy is nil outside a cluster.
	Proxy Proxy
	// Addresses contains the floating addresses. Elections is nil outside a cluster and on a simulated node.
	Addresses map[string]*api.Address
	Elections Elections
	// TunnelPaths returns the paths to and from tunnel nodes. It may be nil.
	TunnelPaths func() []api.TunnelPath
}

// endpoints lists the endpoint table.
func (s *Sources) endpoints() []diag.Endpoint {
	view := s.View()
	out := []diag.Endpoint{}
	for _, r := range view.All() {
		for _, a := range r.Value.Attachments {
			if a.NetworkID == netsync.HeldAddrs { // not a network
				continue
			}
			e := diag.Endpoint{
				Network: s.network(a.NetworkID), Service: r.Value.ServiceName,
				State: r.Value.State.String(), Addrs: a.Addrs, MAC: a.MAC, Node: s.node(r.Owner), VTEP: r.Value.VTEP,
				Epoch: r.Epoch, Seq: r.Seq, Down: view.Down(r.Owner),
			}
			e.Task = s.taskOf(r)
			out = append(out, e)
		}
	}
	slices.SortStableFunc(out, func(a, b diag.Endpoint) int {
		return strings.Compare(a.Network+"\x00"+a.Service+"\x00"+a.Task, b.Network+"\x00"+b.Service+"\x00"+b.Task)
	})
	return out
}

func (s *Sources) network(id string) string {
	if n := s.Networks[id]; n != nil {
		return n.Spec.Name
	}
	if s.Manager != nil {
		if n := s.Manager.Network(id); n != nil { // one that the managers did not send to this node
			return n.Spec.Name
		}
	}
	return id
}

func (s *Sources) node(id string) string {
	if n := s.Nodes[id]; n != nil && n.Description.Hostname != "" {
		return n.Description.Hostname
	}
	return id
}

// balancers reads the balancer tables from the kernel.
func (s *Sources) balancers(ctx context.Context) (diag.Balancer, error) {
	out := diag.Balancer{Driver: s.Balancer.Name(), Why: s.Why, Clients: s.clients()}
	desired := s.Syncer.Desired()
	names := s.namespaceOwners(desired)
	for _, d := range desired.Balancers {
		have, err := s.Balancer.Read(ctx, d.Namespace)
		if err != nil {
			return out, err
		}
		out.Namespaces = append(out.Namespaces,
			diag.Namespace{Owner: names[d.Namespace], Driver: lb.DriverIn(s.Balancer, d.Namespace).Name(),
				Desired: named(have, d)})
	}
	for _, t := range desired.Firewalls {
		if len(t.PortMappings) > 0 {
			out.Namespaces = append(out.Namespaces,
				diag.Namespace{Owner: names[t.Namespace], PortMappings: t.PortMappings})
		}
	}
	return out, nil
}

// namespaceOwners returns the owners of the namespaces, by path.
func (s *Sources) namespaceOwners(desired plan.Output) map[string]string {
	names := map[string]string{"": "the node"}
	for _, n := range desired.Overlay.Networks {
		names[n.Namespace] = "network " + s.network(n.ID)
		if n.Balancer != nil {
			names[n.Namespace] = "the routing mesh"
		}
	}
	for _, l := range s.Syncer.Locals() {
		names[l.Namespace] = "task " + plan.TaskName(l.Task)
	}
	return names
}

// overlays lists this node's overlay networks and their remote endpoints.
func (s *Sources) overlays(desired plan.Output) []diag.Overlay {
	owners := map[string]endpoint.Record{}
	for _, r := range s.View().All() {
		for _, a := range r.Value.Attachments {
			owners[a.NetworkID+" "+a.MAC] = r
		}
	}
	nodes := map[netip.Addr]string{}
	for id, n := range s.Nodes {
		nodes[n.DataPathAddr.Unmap()] = s.node(id)
	}
	out := []diag.Overlay{}
	for _, n := range desired.Overlay.Networks {
		o := diag.Overlay{
			ID:        n.ID,
			Name:      s.network(n.ID),
			VNI:       n.VNI,
			Local:     n.Local,
			Port:      n.Port,
			MTU:       n.MTU,
			Subnets:   n.Subnets,
			Encrypted: n.Underlay != "",
		}
		for _, p := range n.Peers {
			peer := diag.Peer{Addrs: p.Addrs, MAC: p.MAC, VTEP: p.VTEP, Node: nodes[p.VTEP]}
			if r, known := owners[n.ID+" "+p.MAC]; known {
				peer.Task, peer.Node = s.taskOf(r), s.node(r.Owner)
			}
			o.Peers = append(o.Peers, peer)
		}
		out = append(out, o)
	}
	for _, id := range slices.Sorted(maps.Keys(desired.Blocked)) {
		out = append(out, diag.Overlay{ID: id, Name: s.network(id), Encrypted: true, Blocked: desired.Blocked[id]})
	}
	return out
}

// taskOf returns the name of the task, or of the node's routing mesh, that a record describes.
func (s *Sources) taskOf(r endpoint.Record) string {
	if r.Key == endpoint.NodeKey {
		return "(routing mesh of " + s.node(r.Owner) + ")"
	}
	return r.Value.TaskName
}

// healed returns the changes by others that were undone.
func (s *Sources) healed() diag.RepairLog {
	last, total := s.Syncer.Repairs()
	names := s.namespaceOwners(s.Syncer.Desired())
	out := diag.RepairLog{Total: map[string]uint64{}, Last: []diag.Repair{}}
	for part, n := range total {
		out.Total[string(part)] = n
	}
	for _, r := range last {
		in := ""
		if r.Part != netsync.PartOverlay {
			in = cmp.Or(names[r.Namespace], r.Namespace)
		}
		out.Last = append(out.Last, diag.Repair{At: r.At, Part: string(r.Part), Owner: in, Change: r.Change})
	}
	return out
}

// clients describes whether clients of published ports keep their address.
func (s *Sources) clients() string {
	if s.SNAT != nil {
		return "replaced by SNAT on the entry node: " + s.SNAT.Error()
	}
	for _, r := range s.View().All() {
		if r.Key == endpoint.NodeKey && r.Value.RequiresSNAT {
			return "replaced by SNAT on the entry node: the kernel of node " + s.node(r.Owner) +
				" cannot route replies back through the entry node"
		}
	}
	if d := s.Syncer.Direct(); len(d.Ports) > 0 && len(d.Nodes) > 0 {
		return "preserved (replies return through the entry node, or directly for ports with direct return)"
	}
	return "preserved (replies return through the entry node)"
}

// named adds the names of services and tasks, which the kernel does not store, from the desired state.
func named(have, desired lb.Desired) lb.Desired {
	services := map[lb.Frontend]string{}
	tasks := map[netip.Addr]string{}
	for _, s := range desired.Services {
		services[s.Frontend] = s.Name
		for _, b := range s.Backends {
			tasks[b.Addr] = b.Task
		}
	}
	have.Services = slices.Clone(have.Services)
	for i, read := range have.Services {
		s := *read
		have.Services[i], s.Name = &s, services[s.Frontend]
		s.Backends = slices.Clone(s.Backends)
		for j := range s.Backends {
			s.Backends[j].Task = tasks[s.Backends[j].Addr]
		}
	}
	return have
}

// Mount adds the routes of the views. sources returns nil outside a cluster, and before the first session. paths
// returns the tunnel paths, which can explain why that session does not start.
func Mount(rt *wire.Router, sources func() *Sources, paths func() []api.TunnelPath) {
	view := func(route *routes.Route, show func(r *http.Request, s *Sources) (any, error)) {
		rt.Handle(route,
			func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
				s := sources()
				if s == nil && route == routes.Tunnels && !r.URL.Query().Has("node") && len(paths()) > 0 {
					return wire.WriteJSON(w, http.StatusOK, diag.Tunnels{Missing: "it has not reached a manager yet",
						Devices: []diag.Device{}, Paths: (&Sources{TunnelPaths: paths}).OwnTunnelPaths()})
				}
				if s == nil || s.Standalone && (route == routes.DataPath || route == routes.Gossip) {
					return errNoCluster
				}
				other, err := s.targetNode(r.URL.Query())
				if err != nil {
					return err
				}
				if other != "" {
					return s.relay(w, r, other)
				}
				out, err := show(r, s)
				if err != nil {
					return err
				}
				return wire.WriteJSON(w, http.StatusOK, out)
			})
	}
	mountWatch(rt, sources)
	mountHistory(rt, sources)
	view(routes.Endpoints, func(_ *http.Request, s *Sources) (any, error) { return s.endpoints(), nil })
	view(routes.LoadBalancer, func(r *http.Request, s *Sources) (any, error) { return s.balancers(r.Context()) })
	view(routes.DNS, func(_ *http.Request, s *Sources) (any, error) { return s.names(), nil })
	view(routes.Overlay, func(_ *http.Request, s *Sources) (any, error) { return s.overlays(s.Syncer.Desired()), nil })
	view(routes.DataPath, func(r *http.Request, s *Sources) (any, error) {
		return s.dataPath(r.Context(), r.URL.Query().Has("test"))
	})
	view(routes.Tunnels, func(_ *http.Request, s *Sources) (any, error) { return s.tunnels() })
	view(routes.TunnelPaths, func(r *http.Request, s *Sources) (any, error) {
		return s.tunnelPaths(r.Context(), r.URL.Query()), nil
	})
	view(routes.Gossip, func(_ *http.Request, s *Sources) (any, error) { return s.gossipTables(), nil })
	view(routes.Drift, func(r *http.Request, s *Sources) (any, error) {
		differences, err := s.Syncer.Drift(r.Context())
		return diag.Drift{Loop: diag.LoopStatus(s.Syncer.Status()), Differences: differences,
			Denied: s.Syncer.Denied()}, err
	})
	view(routes.Top, func(r *http.Request, s *Sources) (any, error) { return s.Top(r.Context(), r.URL.Query()) })
	view(routes.Talks, func(r *http.Request, s *Sources) (any, error) { return s.talks(r.Context(), r.URL.Query()) })
	view(routes.Usage, func(r *http.Request, s *Sources) (any, error) { return s.samples(r.Context(), r.URL.Query()) })
	view(routes.Healed, func(_ *http.Request, s *Sources) (any, error) { return s.healed(), nil })
	view(routes.Trace, func(r *http.Request, s *Sources) (any, error) {
		if q := r.URL.Query(); q.Has("url") {
			return s.traceURL(r.Context(), q)
		}
		return s.Trace(r.Context(), r.URL.Query())
	})
	view(routes.TaskStates, func(r *http.Request, s *Sources) (any, error) {
		return s.tasks(r.Context(), r.URL.Query().Get("service")), nil
	})
	view(routes.AllowLog, func(r *http.Request, s *Sources) (any, error) {
		return s.denialLog(r.Context(), r.URL.Query()), nil
	})
	view(routes.Elections, func(_ *http.Request, s *Sources) (any, error) { return s.Roles() })
	view(routes.TracePart, func(r *http.Request, s *Sources) (any, error) { return s.part(r.Context()) })
}
