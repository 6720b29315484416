package fastpath

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"shoal/overlay/vxlan"
)

// Tunnel describes the node tunnel. The eBPF programs bypass the routing and firewall rules that keep packets inside
// the tunnel, so they never use the host's routes for these nodes.
type Tunnel struct {
	// Link is the name of the WireGuard interface. While it is missing, the nodes use the slow path.
	Link string
	// Nodes contains the sorted VTEPs that the host may reach only through Link.
	Nodes []netip.Addr
	// PublicVTEP is set on a host behind 1:1 NAT. It replaces the host's VTEP inside the tunnel.
	PublicVTEP netip.Addr
}

func (t Tunnel) equal(o Tunnel) bool {
	return t.Link == o.Link && t.PublicVTEP == o.PublicVTEP && slices.Equal(t.Nodes, o.Nodes)
}

func (t Tunnel) contains(vtep netip.Addr) bool {
	_, found := slices.BinarySearchFunc(t.Nodes, vtep, netip.Addr.Compare)
	return found
}

// underlayQuery contains the parts of Desired that determine the underlay.
type underlayQuery struct {
	ownVTEP     netip.Addr
	nodes       []netip.Addr
	tunnel      Tunnel
	clientLinks []string
}

func underlayQueryOf(d Desired) underlayQuery {
	clientLinks := d.Mesh.ClientLinks[:min(len(d.Mesh.ClientLinks), maxClientLinks)]
	return underlayQuery{hostConfig(d).vtep, d.Nodes, d.Tunnel, clientLinks}
}

func (q underlayQuery) equal(o underlayQuery) bool {
	return q.ownVTEP == o.ownVTEP && slices.Equal(q.nodes, o.nodes) && q.tunnel.equal(o.tunnel) &&
		slices.Equal(q.clientLinks, o.clientLinks)
}

// underlay describes the host's interfaces to other nodes and to clients.
type underlay struct {
	query       underlayQuery
	routes      map[netip.Addr]vxlan.Underlay // by VTEP. Nodes without a route use the slow path
	layer3Links [maxLayer3Links]uint32
}

func (u underlay) equal(o underlay) bool {
	return u.layer3Links == o.layer3Links && maps.Equal(u.routes, o.routes)
}

// readUnderlay reads the routes to the desired nodes, and the types of the clients' interfaces.
func readUnderlay(links Links, q underlayQuery) (u underlay, err error) {
	u.query = q
	if u.routes, err = links.RoutesTo(slices.DeleteFunc(slices.Clone(q.nodes), q.tunnel.contains)); err != nil {
		return underlay{}, fmt.Errorf("find the routes to other nodes: %w", err)
	}
	for _, name := range q.clientLinks {
		link, err := links.Underlay(name)
		if err != nil {
			return underlay{}, err
		}
		u.addLink(link) // cannot fail, because there are at most maxLayer3Links of these links
	}
	if q.tunnel.Link != "" {
		link, err := links.Underlay(q.tunnel.Link)
		if err != nil {
			return underlay{}, err
		}
		u.addTunnel(link)
	}
	for _, node := range q.nodes {
		if !u.addLink(u.routes[node]) {
			delete(u.routes, node)
		}
	}
	dropAmbiguous(u.routes)
	return u, nil
}

// addTunnel adds the routes to the nodes behind the tunnel.
func (u *underlay) addTunnel(link vxlan.Underlay) {
	if !link.Layer3 { // the programs would follow the host's routes
		return
	}
	q := u.query
	for _, node := range q.nodes {
		if node != q.ownVTEP && q.tunnel.contains(node) {
			u.routes[node] = link
		}
	}
}

// addLink records the link if it is a layer 3 link. It returns false if there are too many such links.
func (u *underlay) addLink(link vxlan.Underlay) bool {
	if !link.Layer3 {
		return true
	}
	at := slices.IndexFunc(u.layer3Links[:], func(i uint32) bool { return i == 0 || i == uint32(link.Link) })
	if at >= 0 {
		u.layer3Links[at] = uint32(link.Link)
	}
	return at >= 0
}
