//go:build lab

package policy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sync/errgroup"

	"shoal/control/api"
	"shoal/dataplane/lb/lbtest"
	"shoal/dataplane/trace"
	"shoal/node/diag"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/need"
	"shoal/test/framework/policy"
	"shoal/test/framework/web"
)

// member is a task or container of the matrix.
type member struct {
	party
	host lab.Host
	// traceName identifies the member for netctl trace.
	traceName, namespace string
	addrs, virtualIPs    []netip.Addr
	ports                []swarm.PortConfig
}

// attempt is one cell of the matrix.
type attempt struct {
	path     string
	client   member
	protocol string
	to       netip.AddrPort
	// allowed is the verdict of the model.
	allowed bool
}

type matrix struct {
	*cluster
	protocols []string
	servers   []member
	clients   []member
	// ownCalls counts the connections of tasks to their own addresses.
	ownCalls atomic.Uint32
}

// deployMatrix starts six services in two stacks, and a standalone container.
func deployMatrix(c *cluster) *matrix {
	m := &matrix{cluster: c, protocols: []string{"tcp", "udp"}}
	if need.Has(c, "sctp", lbtest.SCTP()) {
		m.protocols = append(m.protocols, "sctp")
	}
	var specs []swarm.ServiceSpec
	parties := []party{{"shop", "a"}, {"shop", "b"}, {"shop", "c"}, {"blog", "a"}, {"blog", "b"}, {"blog", "c"}}
	for i, p := range parties {
		ports := []swarm.PortConfig{
			{Protocol: network.TCP, TargetPort: firstPort, PublishedPort: uint32(9000 + i)},
			{Protocol: network.TCP, TargetPort: secondPort, PublishedPort: uint32(9100 + i),
				PublishMode: swarm.PortConfigPublishModeHost},
		}
		if i%2 == 0 { // such a task uses conntrack for all protocols
			ports = append(ports,
				swarm.PortConfig{Protocol: network.UDP, TargetPort: firstPort, PublishedPort: uint32(9000 + i)})
		}
		host := c.lab.Hosts()[i%len(c.lab.Hosts())]
		spec := policy.Service(p.fullName(), 1, map[string]string{api.LabelStack: p.stack}, lab.On(host.Name))
		spec.EndpointSpec = &swarm.EndpointSpec{Ports: ports}
		specs = append(specs, spec)
		m.servers = append(m.servers, member{party: p, host: host, traceName: p.fullName() + ".1", ports: ports})
	}
	c.must(web.Deploy(c.Context(), c.lab, specs...))
	for i := range m.servers {
		m.startServers(&m.servers[i])
	}
	for _, protocol := range m.protocols {
		for _, addr := range []netip.Addr{c.lab.Outside(), c.lab.Outside6()} {
			echo(c.T, "", protocol, netip.AddrPortFrom(addr, firstPort))
			echo(c.T, "", protocol, netip.AddrPortFrom(addr, secondPort))
		}
	}
	for _, h := range c.lab.Hosts() {
		unlimitICMP(c.T, c.hostNamespace(h))
	}
	m.clients = append(slices.Clone(m.servers), m.startContainer())
	return m
}

func (m *matrix) startServers(s *member) {
	task := m.task(s.fullName())
	s.namespace, s.addrs = policy.Namespace(task), policy.Addrs(task)
	var service swarm.Service
	m.must(m.lab.Call(m.Context(), http.MethodGet, "/services/"+s.fullName(), nil, &service))
	for _, vip := range service.Endpoint.VirtualIPs {
		if vip.NetworkID == m.networkID {
			s.virtualIPs = append(s.virtualIPs, vip.Addr.Addr())
		}
	}
	if len(s.addrs) != 2 || len(s.virtualIPs) != 2 {
		m.Fatalf("%s is not dual-stack: addresses %v, virtual IPs %v", s.fullName(), s.addrs, s.virtualIPs)
	}
	unlimitICMP(m.T, s.namespace)
	for _, protocol := range m.protocols {
		echo(m.T, s.namespace, protocol, netip.AddrPortFrom(netip.IPv6Unspecified(), firstPort))
		echo(m.T, s.namespace, protocol, netip.AddrPortFrom(netip.IPv6Unspecified(), secondPort))
	}
}

func (m *matrix) startContainer() member {
	const name = "visitor"
	h := m.lab.Hosts()[0]
	create := container.CreateRequest{Config: &container.Config{Image: "shoal/whoami:latest"},
		HostConfig: &container.HostConfig{NetworkMode: policy.Network}}
	var started container.InspectResponse
	m.must(h.Call(m.Context(), http.MethodPost, "/containers/create?name="+name, create, nil),
		h.Call(m.Context(), http.MethodPost, "/containers/"+name+"/start", nil, nil),
		h.Call(m.Context(), http.MethodGet, "/containers/"+name+"/json", nil, &started))
	return member{host: h, traceName: name, namespace: fmt.Sprintf("/proc/%d/ns/net", started.State.Pid)}
}

// attempts lists every client, server, protocol, port, address family and path, with the verdict of the model.
func (m *matrix) attempts(rules model) (out []attempt) {
	for _, client := range m.clients {
		for _, protocol := range m.protocols {
			for _, port := range []uint16{firstPort, secondPort} {
				add := func(path string, addr netip.Addr, allowed bool) {
					out = append(out, attempt{path, client, protocol, netip.AddrPortFrom(addr, port), allowed})
				}
				for _, server := range m.servers {
					allowed := rules.onOverlay(client.party, server.party, protocol, port)
					for i := range server.addrs {
						add("task address of "+server.fullName(), server.addrs[i], allowed)
						add("virtual IP of "+server.fullName(), server.virtualIPs[i], allowed)
					}
				}
				for _, addr := range []netip.Addr{m.lab.Outside(), m.lab.Outside6()} {
					add("egress", addr, rules.leaves(client.party, protocol, netip.AddrPortFrom(addr, port)))
				}
			}
		}
	}
	outside := member{traceName: m.lab.Outside().String(), host: m.lab.Hosts()[0]}
	for _, client := range append(slices.Clone(m.clients), outside) {
		for _, server := range m.servers {
			out = append(out, m.publishedAttempts(rules, client, server)...)
		}
	}
	return out
}

func (m *matrix) publishedAttempts(rules model, client, server member) (out []attempt) {
	for _, port := range server.ports {
		for _, entry := range m.lab.Hosts() {
			if port.PublishMode == swarm.PortConfigPublishModeHost && entry != server.host {
				continue
			}
			var source netip.Addr // the client's own node masquerades it
			if client.namespace == "" {
				source = m.lab.Outside()
			} else if entry != client.host {
				source = client.host.Address
			}
			protocol, to := string(port.Protocol), netip.AddrPortFrom(entry.Address, uint16(port.PublishedPort))
			allowed := rules.leaves(client.party, protocol, to) &&
				rules.onPublishedPort(source, server.party, protocol, uint16(port.TargetPort))
			out = append(out, attempt{"published port of " + server.fullName(), client, protocol, to, allowed})
		}
	}
	return out
}

// traced returns the verdict of netctl trace.
func (m *matrix) traced(a attempt) (allowed bool, err error) {
	query := url.Values{"from": {a.client.traceName}, "to": {a.to.String()}, "protocol": {a.protocol}}
	var route diag.Route
	if err := a.client.host.Call(m.Context(), http.MethodGet, "/shoal/trace?"+query.Encode(), nil, &route); err != nil {
		return false, err
	}
	if len(route.Paths) != 1 {
		return false, fmt.Errorf("the trace has %d paths", len(route.Paths))
	}
	switch p := route.Paths[0]; {
	case p.Verdict == trace.Delivered, p.Verdict == trace.LeftCluster && a.path == "egress":
		return true, nil
	case p.Verdict == trace.Refused && strings.Contains(p.Reason, "shoal.allow."):
		return false, nil
	default:
		return false, fmt.Errorf("the trace ends with %s: %s", p.Verdict, p.Reason)
	}
}

// compare returns an error that lists the attempts for which a verdict differs from the model's. It logs its duration,
// because one comparison takes minutes in a virtual machine.
func (m *matrix) compare(what string, attempts []attempt, verdict func(attempt) (bool, error)) error {
	began := time.Now()
	defer func() { m.Logf("compared %s in %s", what, time.Since(began).Round(time.Millisecond)) }()
	var mu sync.Mutex
	var wrong []error
	var group errgroup.Group
	group.SetLimit(4)
	for _, a := range attempts {
		group.Go(func() error {
			const reported = 20
			mu.Lock()
			enough := len(wrong) >= reported
			mu.Unlock()
			if enough {
				return nil
			}
			allowed, err := verdict(a)
			if err == nil && allowed != a.allowed {
				err = fmt.Errorf("allowed is %t, want %t", allowed, a.allowed)
			}
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				wrong = append(wrong,
					fmt.Errorf("%s to %s/%s (%s): %w", a.client.traceName, a.to, a.protocol, a.path, err))
			}
			return nil
		})
	}
	return errors.Join(group.Wait(), errors.Join(wrong...))
}

func (m *matrix) sent(a attempt) (bool, error) {
	from := anySource
	if slices.Contains(a.client.addrs, a.to.Addr()) {
		// If the task has just used the same port for its own virtual IP, IPVS would rewrite the reply.
		const first, count = 10000, 20000 // below the ephemeral ports
		from = netip.AddrPortFrom(a.to.Addr(), uint16(first+m.ownCalls.Add(1)%count))
	}
	return reaches(m.Context(), a.client.namespace, a.protocol, from, a.to)
}

// round applies the random labels of a seed, and compares the model with real packets and with netctl trace.
func (m *matrix) round(seed uint64) []attempt {
	g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), prefixes: []netip.Prefix{
		netip.PrefixFrom(m.lab.Outside(), 32), netip.PrefixFrom(m.lab.Outside(), 24).Masked(),
		netip.PrefixFrom(m.lab.Outside6(), 64).Masked(),
		// These contain the addresses that masqueraded clients have.
		netip.MustParsePrefix("128.0.0.0/1"), netip.MustParsePrefix("172.16.0.0/12"),
	}}
	for _, s := range m.servers {
		g.services = append(g.services, s.party)
	}
	rules := g.model()
	m.setNetworkLabels(rules.network.labels())
	for service, s := range rules.services {
		m.must(policy.SetLabels(m.Context(), m.lab, service.fullName(), s.labels()))
	}
	attempts := m.attempts(rules)
	denied := len(slices.DeleteFunc(slices.Clone(attempts), func(a attempt) bool { return a.allowed }))
	m.Logf("seed %d: %d attempts over %v, %d denied\n%s", seed, len(attempts), m.protocols, denied, rules)
	if denied == 0 || denied == len(attempts) {
		m.Fatal("the labels cannot reveal an error")
	}
	labtest.Eventually(m.T, 30*time.Second, "packets that agree with the model",
		func() error { return m.compare("packets", attempts, m.sent) })
	m.must(m.compare("traces", attempts, m.traced))
	return attempts
}
