package provision

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"shoal/control/api"
)

const controlPort = "2377"

// probe is the test of one port, such as "7946/udp". to.server is nil for a manager that the command does not list.
// from.server is nil for this computer.
type probe struct {
	from, to placement
	port     string
}

func dataPathPort(c cluster) uint32 { return cmp.Or(c.DataPathPort, api.DefaultDataPathPort) }

// clusterPorts returns the ports that a new node will listen on.
func (p placement) clusterPorts(c cluster) []string {
	ports := []string{fmt.Sprint(api.DefaultGossipPort, "/tcp"), fmt.Sprint(api.DefaultGossipPort, "/udp"),
		fmt.Sprint(dataPathPort(c), "/udp")}
	if p.manager {
		return append([]string{controlPort + "/tcp"}, ports...)
	}
	return ports
}

// planProbes tests all ports of new nodes, and the control ports of existing managers. The other ports of members do
// not respond to strangers, so checkDataPath tests them after the join.
func planProbes(plan []placement, c cluster) (probes []probe) {
	plan = slices.DeleteFunc(slices.Clone(plan), func(p placement) bool { return p.tunnel }) // see selectJoin
	for _, p := range plan {
		if p.isMember() {
			continue
		}
		for _, from := range plan {
			for _, port := range p.clusterPorts(c) {
				if from.server != p.server {
					probes = append(probes, probe{from, p, port})
				}
			}
		}
		for _, manager := range c.managerAddrs() {
			to := placement{addr: manager.Addr()}
			if i := slices.IndexFunc(plan, func(p placement) bool { return p.addr == to.addr }); i >= 0 {
				to = plan[i]
			}
			probes = append(probes, probe{p, to, fmt.Sprint(manager.Port(), "/tcp")})
		}
	}
	return probes
}

// managerAddrs returns the control addresses of the healthy managers.
func (c cluster) managerAddrs() (addrs []netip.AddrPort) {
	for _, n := range c.nodes {
		if !isManager(n) || checkReady(n) != nil {
			continue
		}
		if addr, err := netip.ParseAddrPort(n.ManagerStatus.Addr); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// testPorts sends real packets between the servers, which also reveals the firewalls of a cloud.
func (s *session) testPorts(ctx context.Context, plan []placement, c cluster) error {
	probes := planProbes(plan, c)
	if len(probes) == 0 {
		return nil
	}
	s.printf("Testing the ports between the servers")
	blocked, err := s.findBlocked(ctx, probes)
	if err != nil || len(blocked) == 0 {
		return err
	}
	return fmt.Errorf("%w\nIf NAT separates a worker from the managers, add --tunnel instead",
		explainBlocked(blocked, c))
}

// findBlocked returns the probes that do not arrive. It listens on the ports on which no daemon listens yet.
func (s *session) findBlocked(ctx context.Context, probes []probe) (blocked []probe, err error) {
	var passed sync.Map
	record := func(out string, err error) error {
		for id := range strings.FieldsSeq(out) {
			passed.Store(id, true)
		}
		return err
	}
	var stops []func() (string, error)
	for _, srv := range s.servers {
		var p placement
		var ports []string
		for _, t := range probes {
			if t.to.server == srv && (!srv.isMember() || t.port == tunnelPort) && !slices.Contains(ports, t.port) {
				p, ports = t.to, append(ports, t.port)
			}
		}
		if len(ports) == 0 {
			continue
		}
		stop, listenErr := p.listen(ctx, ports)
		if listenErr != nil {
			err = fmt.Errorf("%s: cannot test the ports: %w", p, listenErr)
			break
		}
		stops = append(stops, stop)
	}
	run := rand.Text()[:8] // tells the probes from other traffic
	var local sync.WaitGroup
	if err == nil {
		for i, p := range probes {
			if p.from.server == nil {
				local.Go(func() { passed.Store(p.sendLocally(ctx, fmt.Sprint(run, i)), true) })
			}
		}
		err = each(s.servers, func(srv *server) error {
			step := []string{"probe"}
			for i, p := range probes {
				if number, protocol, _ := strings.Cut(p.port, "/"); p.from.server == srv {
					step = append(step, fmt.Sprintf("%s%d=%s/%s/%s", run, i, protocol, p.to.addr, number))
				}
			}
			return record(srv.run(ctx, step...))
		})
	}
	local.Wait()
	for _, stop := range stops {
		err = errors.Join(err, record(stop()))
	}
	for i, p := range probes {
		if _, ok := passed.Load(fmt.Sprint(run, i)); !ok {
			blocked = append(blocked, p)
		}
	}
	return blocked, err
}

// listen opens ports on a server. stop closes them, and returns the datagrams that have arrived.
func (p placement) listen(ctx context.Context, ports []string) (stop func() (string, error), err error) {
	wildcard := "0.0.0.0"
	if p.addr.Is6() {
		wildcard = "[::]"
	}
	conn, err := p.open(ctx, append([]string{"listen", wildcard}, ports...)...)
	if err != nil {
		return nil, err
	}
	out := bufio.NewReader(io.LimitReader(conn, maxOutput))
	for line := ""; !strings.HasSuffix(line, "ready\n"); {
		if line, err = out.ReadString('\n'); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return func() (string, error) {
		_, writeErr := io.WriteString(conn, "\n")
		received, err := io.ReadAll(out)
		return string(received), errors.Join(writeErr, err, conn.Close())
	}, nil
}

// explainBlocked returns one error for each server that has blocked ports.
func explainBlocked(blocked []probe, c cluster) error {
	var errs []error
	for len(blocked) > 0 {
		to := blocked[0].to
		var ports, sources []string
		for _, p := range blocked {
			if p.to.addr == to.addr {
				ports, sources = append(ports, p.port), append(sources, p.from.addr.String())
			}
		}
		blocked = slices.DeleteFunc(blocked, func(p probe) bool { return p.to.addr == to.addr })
		slices.Sort(ports)
		slices.Sort(sources)
		ports, sources = slices.Compact(ports), slices.Compact(sources)
		errs = append(errs, fmt.Errorf("%s does not receive %s from %s. %s", to.addr, strings.Join(ports, ", "),
			strings.Join(sources, ", "), to.firewallAdvice(sources, c)))
	}
	return errors.Join(errs...)
}

// firewallAdvice returns commands that open the cluster's ports only to other nodes. They include the ports that a
// promotion, an encrypted network or a tunnel node needs later.
func (p placement) firewallAdvice(sources []string, c cluster) string {
	tcp := fmt.Sprint(controlPort, ",", api.DefaultGossipPort)
	udp := fmt.Sprint(dataPathPort(c), ",", api.DefaultGossipPort, ",7947,7948,", api.NodeTunnelPort)
	family, iptables := "ipv4", "iptables"
	if p.addr.Is6() {
		family, iptables = "ipv6", "ip6tables"
	}
	intro := "Allow them in your provider's firewall, and in the server's. With ufw, run there as root:"
	rule, last := "ufw allow from %s to any port %s proto %s", ""
	switch {
	case p.server == nil:
	case p.firewall == "ufw":
		intro = "Run there as root:"
	case p.firewall == "firewalld":
		intro, last = "Run there as root:", "\nfirewall-cmd --reload"
		rule = "firewall-cmd --permanent --add-rich-rule='rule family=" + family +
			" source address=%s port port='{%s}' protocol=%s accept'"
	default:
		intro = "Check the address, and allow the ports in your provider's firewall. " +
			"If the server uses iptables, add and save these rules:"
		rule = iptables + " -I INPUT -s %[1]s -p %[3]s -m multiport --dports %[2]s -j ACCEPT"
	}
	lines := []string{intro}
	for _, source := range sources {
		lines = append(lines, fmt.Sprintf(rule, source, tcp, "tcp"), fmt.Sprintf(rule, source, udp, "udp"))
	}
	return indent(strings.Join(lines, "\n") + last)
}
