package provision

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/input"
)

// defaultManagers is the smallest number of managers that tolerates a failure.
const defaultManagers = 3

// placement is a server with its role and its address in the cluster.
type placement struct {
	*server
	manager, tunnel bool
	// For a new tunnel node, addr is an address outside the tunnel, at which a manager may reach the server.
	addr netip.Addr
	// advertise is the value of --advertise-addr for a new node.
	advertise string
	// replaces is the lost node whose place the server takes, or nil.
	replaces *swarm.Node
}

// planInstall decides the role and the address of each server. Members keep theirs, so a repeated run arrives at the
// same cluster as an uninterrupted run. c is the zero value for a new cluster.
func planInstall(servers []*server, c cluster, o InstallOptions) ([]placement, error) {
	managers, err := newManagers(servers, c, o.Managers, o.Tunnel)
	if err != nil {
		return nil, err
	}
	var plan []placement
	var errs []error
	hasTunnels := o.Tunnel || len(c.tunnels.Nodes) > 0
	for i, srv := range servers {
		p := placement{server: srv, manager: isManager(c.node(srv.membership.NodeID))}
		if srv.isMember() {
			p.tunnel = c.isTunnelNode(srv.membership.NodeID)
			p.addr, err = netip.ParseAddr(srv.membership.NodeAddr)
		} else {
			selector := ""
			if len(o.Advertise) > 0 {
				selector = input.Trim(o.Advertise[i%len(o.Advertise)])
			}
			p.addr, p.advertise, err = srv.chooseAddress(selector, c)
			if old := p.predecessor(c, false); o.Replace && old != nil {
				p.manager = wasManager(*old)
			} else {
				p.manager = managers > 0
				managers--
			}
			p.tunnel = o.Tunnel && !p.manager
			if p.tunnel && len(o.Advertise) != len(servers) { // a value for all hosts applies to the managers
				p.addr, err = srv.sshAddr, nil
			}
		}
		if err == nil && hasTunnels && !p.tunnel && !p.addr.Is4() {
			err = errors.New("tunnel nodes require IPv4 addresses on all nodes: select one with --advertise-addr")
		}
		if err == nil {
			p.replaces, err = p.planReplacement(c, o)
		}
		if err == nil {
			err = p.checkConflicts(plan, c)
		}
		if err == nil && hasTunnels && !p.isMember() && slices.Contains(p.ports, tunnelPort) {
			err = fmt.Errorf("port %s is in use: stop the process that ss -lnup shows", tunnelPort)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", srv, err))
			continue
		}
		plan = append(plan, p)
	}
	return plan, errors.Join(errs...)
}

// newManagers returns how many of the new nodes become managers. total is 0 for the default.
func newManagers(servers []*server, c cluster, total int, tunnel bool) (int, error) {
	added, existing, listsAll := len(servers), 0, true
	for _, n := range c.nodes {
		listed := slices.ContainsFunc(servers, func(s *server) bool { return s.membership.NodeID == n.ID })
		if listed {
			added--
		} else if n.Status.Addr == "" { // its server lost power while it was joining
			continue
		}
		listsAll = listsAll && listed
		if isManager(n) {
			existing++
		}
	}
	switch {
	case total == 0 && !tunnel && listsAll:
		total = min(existing+added, defaultManagers)
	case total == 0:
		total = 1
	case total < existing || total > existing+added:
		return 0, fmt.Errorf("--managers must be between %d and %d, because existing nodes keep their roles",
			max(existing, 1), existing+added)
	}
	return total - existing, nil
}

func (p placement) checkConflicts(others []placement, c cluster) error {
	const rename = "run hostnamectl set-hostname NAME on one of them"
	for _, other := range others {
		switch {
		case other.hostname == p.hostname && other.addr == p.addr:
			return fmt.Errorf("this is the same server as %s: list it once", other)
		case p.isMember() && other.isMember():
		case other.hostname == p.hostname:
			return fmt.Errorf("%s has the same host name %s: %s", other, p.hostname, rename)
		case p.tunnel != other.tunnel && other.addr == p.addr:
			return fmt.Errorf("%s has the same address %s: change the address of one server", other, p.addr)
		case p.tunnel || other.tunnel:
		case other.addr == p.addr:
			return fmt.Errorf("%s has the same address %s: select other addresses with --advertise-addr, "+
				"or add --tunnel for servers behind NAT", other, p.addr)
		case other.addr.Is4() != p.addr.Is4():
			return fmt.Errorf("%s and %s mix IPv4 and IPv6: select addresses with --advertise-addr", p.addr, other.addr)
		}
	}
	if p.isMember() {
		if c.node(p.membership.NodeID).ID == "" {
			return errors.New("the server already belongs to a cluster: list a manager of that cluster too, " +
				"or run netctl swarm leave on the server")
		}
		return nil
	}
	for _, n := range c.nodes {
		replaced := p.replaces != nil && p.replaces.ID == n.ID
		if n.Description.Hostname == p.hostname && n.Status.State == swarm.NodeStateReady && !replaced {
			return fmt.Errorf("the node at %s has the same host name %s: %s", n.Status.Addr, p.hostname, rename)
		}
	}
	for _, port := range p.clusterPorts(c) {
		if slices.Contains(p.ports, port) {
			return fmt.Errorf("port %s is in use: stop the process that ss -lntup shows. "+
				"To keep Docker Swarm running, install the package manually and use netctl migrate", port)
		}
	}
	return nil
}

// containerLink matches the interfaces of container engines, whose addresses other servers cannot reach.
var containerLink = regexp.MustCompile(`^(docker|br-|shoal|virbr|lx[cd]br|podman|cni|veth)`)

// chooseAddress returns a new node's address, and the value of --advertise-addr for it. selector is an interface, a
// subnet, an address, or empty.
func (f facts) chooseAddress(selector string, c cluster) (netip.Addr, string, error) {
	if addr, err := netip.ParseAddr(selector); err == nil {
		return addr, selector, nil // behind 1:1 NAT, no interface has this address
	}
	subnet, notSubnet := netip.ParsePrefix(selector)
	chosen, found := f.findAddress(func(a address) bool {
		return a.link == selector || notSubnet == nil && subnet.Contains(a.Addr())
	})
	problem := fmt.Sprintf("no address matches %q", selector)
	if selector == "" {
		chosen, found = f.defaultAddress(c)
		problem = "the address for traffic between nodes is ambiguous"
	}
	if !found {
		var choices []string
		for _, a := range f.addresses {
			if a.isShared() {
				choices = append(choices, fmt.Sprintf("%s (%s)", a.link, a.Prefix))
			}
		}
		return netip.Addr{}, "", fmt.Errorf("%s: set --advertise-addr to the interface or subnet of one of %s", problem,
			strings.Join(choices, ", "))
	}
	// A node that advertises an interface follows DHCP, but uses the interface's first address.
	if first, _ := f.findAddress(func(a address) bool { return a.link == chosen.link }); first == chosen {
		return chosen.Addr(), chosen.link, nil
	}
	return chosen.Addr(), chosen.Addr().String(), nil
}

// defaultAddress prefers the subnet of the existing nodes, and then the interface of SSH. It does not choose a public
// network for a server that also has a private network, because VXLAN is not encrypted.
func (f facts) defaultAddress(c cluster) (address, bool) {
	is4 := true
	for _, n := range c.nodes {
		addr, err := netip.ParseAddr(n.Status.Addr)
		if err != nil {
			continue
		}
		is4 = addr.Is4()
		if a, found := f.findAddress(func(a address) bool { return a.Contains(addr) && a.isShared() }); found {
			return a, true
		}
	}
	ssh, found := f.findAddress(func(a address) bool { return a.Addr() == f.sshAddr })
	// ssh prefers IPv6 for a name that has both kinds of address.
	sibling, has := f.findAddress(func(a address) bool { return a.link == ssh.link && a.Addr().Is4() == is4 })
	if has && ssh.Addr().Is4() != is4 {
		ssh = sibling
	}
	_, hasPrivate := f.findAddress(func(a address) bool {
		return a.link != ssh.link && a.isShared() && isPrivate(a.Addr())
	})
	return ssh, found && (isPrivate(ssh.Addr()) || !hasPrivate)
}

func (a address) isShared() bool { return !containerLink.MatchString(a.link) }

// isPrivate includes the range of RFC 6598, which Tailscale uses.
func isPrivate(addr netip.Addr) bool {
	return addr.IsPrivate() || netip.MustParsePrefix("100.64.0.0/10").Contains(addr)
}

func (f facts) findAddress(match func(address) bool) (address, bool) {
	if i := slices.IndexFunc(f.addresses, match); i >= 0 {
		return f.addresses[i], true
	}
	return address{}, false
}

// addressPool returns the pool for the subnets of a new cluster's networks. Docker's default begins with 10.0.0.0/24,
// which many LANs and VPCs use. The result is empty if the servers use all candidates.
func addressPool(servers []*server) []netip.Prefix {
	for _, text := range []string{"10.232.0.0/13", "10.184.0.0/13", "10.72.0.0/13"} {
		pool := netip.MustParsePrefix(text)
		overlaps := func(a address) bool { return a.Overlaps(pool) }
		if !slices.ContainsFunc(servers, func(s *server) bool { return slices.ContainsFunc(s.addresses, overlaps) }) {
			return []netip.Prefix{pool}
		}
	}
	return nil
}
