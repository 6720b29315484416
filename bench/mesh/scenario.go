package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/dataplane/socklb"
	"shoal/overlay/fastpath"
	"shoal/test/framework/lab"
)

// contender is one way from a client to a server.
type contender struct {
	// Name and What are for people.
	Name, What string
	client     *agent
	target     netip.AddrPort
	// busy are the processes whose CPU time the way costs.
	busy []int
}

// scenario is a question with its contenders, of which the first is what the
// others are compared with.
type scenario struct {
	Name, What string
	contenders []contender
	udp        bool
}

// Contenders that more than one scenario has.
const (
	nameDirect      = "direct"
	nameRaw         = "raw"
	nameProxy       = "haproxy"
	nameSwarm       = "swarm reconstruction"
	nameDockerSwarm = "docker swarm"
	nameDockerd     = "dockerd"
	nameShoal       = "shoal"
	nameOverlay     = "shoal, task's address"
	nameHosts       = "underlay"
	nameOne         = "shoal, one service"
	nameMany        = "shoal, many services"
	nameTunnel      = "wireguard"
	nameReturn      = "shoal, direct return"
	nameHostMode    = "shoal, host mode"
)

// rig is everything that was built.
type rig struct {
	site    *site
	shoal   *shoal   // nil if no comparison needs it
	ebpf    *shoal   // nil if no comparison needs it, or the kernel cannot run the eBPF programs
	before  *shoal   // the same with the shoald of the flag -before
	dockerd *dockerd // nil if it is not installed or no scenario needs it
	// dockerSwarm is nil if dockerd is not installed, the kernel has no IPVS or no scenario needs it.
	dockerSwarm *dockerSwarm
	proxies     map[string]int
	packets     []int
}

// build makes all ways. What it returns last takes away what was made, and is
// there also after a failure.
func build(ctx context.Context, o options) ([]scenario, func() error, error) {
	dir, err := os.MkdirTemp("", "shoal-bench-")
	if err != nil {
		return nil, func() error { return nil }, fmt.Errorf("make a directory: %w", err)
	}
	r := &rig{site: newSite(ctx, dir, o.nice)}
	down := func() error {
		ctx := context.WithoutCancel(ctx) // the context of the run may be over
		return errors.Join(r.dockerd.removeContainers(ctx), r.dockerSwarm.down(ctx), r.site.down(),
			r.shoal.down(ctx), r.ebpf.down(ctx), r.before.down(ctx), os.RemoveAll(dir))
	}
	if err := errors.Join(sweep(), programs()); err != nil {
		return nil, down, err
	}
	if r.packets, err = packetThreads(); err != nil {
		return nil, down, err
	}
	began := time.Now()
	say := func(what string) { fmt.Fprintf(os.Stderr, "%5.1f s: %s\n", time.Since(began).Seconds(), what) }
	if err := r.peersUp(o, say); err != nil {
		return nil, down, err
	}
	if err := r.clustersUp(o, say); err != nil {
		return nil, down, err
	}
	scenarios, err := r.scenarios(o)
	if err != nil {
		return nil, down, err
	}
	return scenarios, down, r.answering(scenarios, o.timeout)
}

// peersUp builds the setups with which Shoal is compared.
func (r *rig) peersUp(o options, say func(string)) (err error) {
	// dockerd loads this module, which enables itself in every namespace. Loading it first lets the setups turn it off.
	hasModule("br_netfilter", "/proc/sys/net/bridge")
	r.proxies = r.site.plain(hasIPVS())
	say("plain hosts, raw balancers and HAProxy are up")
	if o.wantsContender(nameSwarm) {
		r.site.swarm(hasIPVS())
		say("the Swarm reconstruction is up")
	}
	if o.wants(encrypted) && hasWireGuard() {
		r.site.tunnel()
	}
	if r.site.err != nil {
		return r.site.err
	}
	if missing := findDockerd(o.dockerd); missing != nil {
		say("dockerd is left out: " + missing.Error())
		return nil
	}
	if o.wantsContainers() {
		if err := r.dockerdUp(o); err != nil {
			return err
		}
		say("dockerd is up")
	}
	if !o.wantsContender(nameDockerSwarm) || !slices.ContainsFunc(swarmScenarios, o.wants) {
		return nil
	}
	if !hasIPVS() {
		say("Docker Swarm is left out: the kernel has no IPVS")
		return nil
	}
	if r.dockerSwarm, err = dockerSwarmUp(r.site, o); err == nil {
		say("Docker Swarm is up")
	}
	return err
}

// clustersUp builds Shoal's setups.
func (r *rig) clustersUp(o options, say func(string)) (err error) {
	ebpf := o.wantsContender(withEBPF(nameShoal)) && socklb.Probe(r.site.ctx) == nil
	if o.wants("services") {
		r.site.many(o.services, balancer(o.balancer), ebpf)
		if r.site.err != nil {
			return r.site.err
		}
		say("services are loaded")
	}
	if o.wantsContender(nameShoal) {
		if r.shoal, err = shoalUp(r.site, o, plainCluster); err != nil {
			return err
		}
		say("Shoal is up")
	}
	if !ebpf {
		return nil
	}
	c := ebpfCluster
	if missing := fastpath.Probe(r.site.ctx); missing != nil {
		say(missing.Error())
		c.flags = []string{"--balancer", socklb.Name}
	}
	if r.ebpf, err = shoalUp(r.site, o, c); err != nil {
		return err
	}
	say("Shoal with eBPF is up")
	if o.before == "" {
		return nil
	}
	if o.shoald, err = filepath.Abs(o.before); err != nil {
		return fmt.Errorf("find the older shoald: %w", err)
	}
	r.before, err = shoalUp(r.site, o, beforeCluster)
	return err
}

// clusters returns those of Shoal's clusters that are up.
func (r *rig) clusters() []*shoal {
	return slices.DeleteFunc([]*shoal{r.shoal, r.ebpf, r.before}, func(h *shoal) bool { return h == nil })
}

// programs finds what the contenders need.
func programs() error {
	want := []string{"ip", "bridge", "nft", "iptables-restore", "sysctl", "nsenter", "haproxy"}
	if hasIPVS() {
		want = append(want, "ipvsadm")
	}
	if hasWireGuard() {
		want = append(want, "wg")
	}
	for _, name := range want {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("%w: test/tools/setup/packages bench installs it", err)
		}
	}
	return nil
}

// hasIPVS reports whether the kernel balances by itself.
var hasIPVS = sync.OnceValue(func() bool { return hasModule("ip_vs", "/proc/net/ip_vs") })

// hasWireGuard reports whether the kernel can encrypt networks.
func hasWireGuard() bool { return hasModule("wireguard", "/sys/module/wireguard") }

// hasModule reports whether the kernel has what a module brings, loaded or built in.
func hasModule(name, file string) bool {
	_ = exec.Command("modprobe", name).Run() // may be built in, or not be there: the file tells
	_, err := os.Stat(file)
	return err == nil
}

// answering waits until every contender answers.
func (r *rig) answering(scenarios []scenario, timeout time.Duration) error {
	for _, s := range scenarios {
		for _, c := range s.contenders {
			began := time.Now()
			if err := c.client.listening(r.site.ctx, c.target, s.udp, timeout/3); err != nil {
				return fmt.Errorf("%s, %s: %w", s.Name, c.Name, err)
			}
			if took := time.Since(began); took > time.Second {
				fmt.Fprintf(os.Stderr, "%s, %s: answers after %s\n", s.Name, c.Name, took.Round(100*time.Millisecond))
			}
		}
	}
	return nil
}

// way describes a contender: the client in one namespace, the server in another.
func (r *rig) way(name, what, client, server string, addr netip.Addr, port int, more ...int) contender {
	c := r.site.clients[client]
	if c == nil { // the focus does not require this contender
		return contender{Name: name}
	}
	busy := append([]int{c.pid, r.site.servers[server]}, more...)
	return contender{
		Name:   name,
		What:   what,
		client: c,
		target: netip.AddrPortFrom(addr, uint16(port)),
		busy:   append(busy, r.packets...),
	}
}

// scenarios returns the selected scenarios with their selected contenders.
func (r *rig) scenarios(o options) ([]scenario, error) {
	near, err := r.virtualScenario("vip-local", "task to virtual IP, server on the same host", "near",
		serviceNamed("near"), "s1", "t1", addresses{plainNet.addr(21).String(), rawVIPNear, swarmVIPNear}, proxyNear)
	if err != nil {
		return nil, err
	}
	far, err := r.virtualScenario("vip-remote", "task to virtual IP, server on another host", "far",
		serviceNamed("far"), "s2", "t2", addresses{plainNet.addr(22).String(), rawVIPFar, swarmVIPFar}, proxyFar)
	if err != nil {
		return nil, err
	}
	far.contenders = append(
		far.contenders,
		r.way(nameHosts, "host to host, without an overlay", "h1", "h2", netip.MustParseAddr(underlay(plainHost2)),
			portServer),
	)
	all := []scenario{near, far,
		r.with(r.portScenario("port-local", "outside to published port, server on the host that was reached",
			"near-port"), nameHostMode, "A port of Shoal in host mode", "host-port"),
		r.with(r.portScenario("port-remote", "outside to published port, server on another host", "far-port"),
			nameReturn, "Shoal's routing mesh with direct return", "direct-port"),
		r.sixScenario(), r.udpScenario(),
	}
	if o.wants("services") {
		all = append(all, r.servicesScenario(o.services))
	}
	if o.wantsContainers() {
		all = append(all, r.containerScenarios()...)
	}
	if o.wants(encrypted) && hasWireGuard() {
		s, err := r.encryptedScenario()
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return o.selected(all), nil
}

// addresses are what the contenders of a scenario with a virtual IP connect to.
type addresses struct {
	server, raw string
	swarm       int
}

// withEBPF returns the name of the contender that does the same with programs in the kernel.
func withEBPF(name string) string { return strings.Replace(name, nameShoal, nameShoal+"+ebpf", 1) }

// virtualIP returns the ways over one of Shoal's clusters: to the task's own address, and to the virtual IP.
func (r *rig) virtualIP(h *shoal, vip string, task service) ([]contender, error) {
	virtual, err := lab.VirtualIP(r.site.ctx, h.lab, vip, shoalNetwork)
	if err != nil {
		return nil, err
	}
	own, err := h.own(task)
	client, server := h.name+"/client", h.name+"/"+vip
	return []contender{
		r.way(nameOverlay, "Shoal's overlay, the task's own address", client, server, own, portServer),
		r.way(nameShoal, "Shoal's virtual IP", client, server, virtual, portServer),
	}, err
}

func (r *rig) virtualScenario(
	name, what, vip string,
	task service,
	plain, swarm string,
	at addresses,
	proxy int,
) (scenario, error) {
	var own []contender
	if r.dockerSwarm != nil {
		c, err := r.dockerSwarmVirtualIP(task)
		if err != nil {
			return scenario{}, err
		}
		own = append(own, c)
	}
	for _, h := range r.clusters() {
		ways, err := r.virtualIP(h, vip, task)
		if err != nil {
			return scenario{}, err
		}
		own = append(own, h.named(ways...)...)
	}
	addr := netip.MustParseAddr
	return scenario{Name: name, What: what, contenders: append([]contender{
		r.way(nameDirect, "a plain overlay, the server's own address", "c1", plain, addr(at.server), portServer),
		r.way(nameRaw, rawWords()+" in a namespace between client and server", "c1", plain, addr(at.raw), portServer),
		r.way(nameProxy, "HAProxy in TCP mode, in a namespace between client and server", "c1", plain,
			plainNet.addr(32),
			proxy, r.proxies["px"]),
		r.way(nameSwarm, "a reconstruction of Swarm's load balancer namespace, "+swarmWords(), "wc", swarm,
			swarmNet.addr(at.swarm), portServer),
	}, own...)}, nil
}

// portScenario compares the ways to a published port with that to one of Shoal's services.
func (r *rig) portScenario(name, what, to string) scenario {
	addr, one, far := netip.MustParseAddr, serviceNamed(to), 0
	if one.host != "h1" {
		far = 1
	}
	plain := []string{underlay(plainHost1), underlay(plainHost2)}[far]
	raw := []string{"b1", "h2"}[far]
	s := scenario{Name: name, What: what, contenders: []contender{
		r.way(nameDirect, "a process of the host itself", "out", []string{"h1", "h2"}[far], addr(plain), portServer),
		r.way(nameRaw, rawWords()+" on a host, destination translated only", "out", raw, addr(rawVIPLAN),
			rawPortNear+far),
		r.way(nameProxy, "HAProxy in TCP mode on a host", "out", []string{"h1", "h2"}[far], addr(underlay(plainHost1)),
			proxyNear+far, r.proxies["h1"]),
		r.way(nameSwarm, "a reconstruction of Swarm's routing mesh, "+swarmWords(), "out", []string{"p1", "p2"}[far],
			addr(underlay(swarmHost1)), swarmNear+far),
	}}
	if r.dockerSwarm != nil {
		s.contenders = append(s.contenders, r.dockerSwarmPort(one))
	}
	for _, h := range r.clusters() {
		s.contenders = append(s.contenders, h.named(r.published(h, one))...)
	}
	return s
}

// with adds the way to another service's port, with eBPF.
func (r *rig) with(s scenario, name, what, to string) scenario {
	if r.ebpf != nil {
		c := r.published(r.ebpf, serviceNamed(to))
		c.Name, c.What = name, what
		s.contenders = append(s.contenders, r.ebpf.named(c)...)
	}
	return s
}

// sixScenario is the published port with the server on another host over IPv6, which Swarm's mesh does not have.
func (r *rig) sixScenario() scenario {
	s := r.portScenario("port-ipv6", "outside to published port over IPv6, server on another host", "far-port")
	s.contenders = slices.DeleteFunc(s.contenders,
		func(c contender) bool { return c.Name == nameSwarm || c.Name == nameDockerSwarm })
	at := map[string]string{nameDirect: underlay6(plainHost2), nameRaw: rawVIPLAN6, nameProxy: underlay6(plainHost1)}
	for _, h := range r.clusters() {
		at[h.named(contender{Name: nameShoal})[0].Name] = h.lab.Hosts()[0].Address6.String()
	}
	for i, c := range s.contenders {
		port := c.target.Port()
		if c.Name == nameProxy {
			port = proxySix
		}
		s.contenders[i].target = netip.AddrPortFrom(netip.MustParseAddr(at[c.Name]), port)
	}
	return s
}

// udpScenario is the same with datagrams over IPv4, which HAProxy does not pass on.
func (r *rig) udpScenario() scenario {
	s := r.portScenario("port-udp", "outside to published port over UDP, server on another host", "udp-port")
	s.contenders = slices.DeleteFunc(s.contenders, func(c contender) bool { return c.Name == nameProxy })
	s.udp = true
	return s
}

// published is the way over a published port of one of Shoal's clusters.
func (r *rig) published(h *shoal, one service) contender {
	return r.way(nameShoal, "Shoal's routing mesh", h.outside(), h.name+"/"+one.name, h.lab.Hosts()[0].Address,
		int(one.port))
}

func rawWords() string {
	if hasIPVS() {
		return "IPVS in NAT mode"
	}
	return "a map of nftables"
}

func swarmWords() string {
	if hasIPVS() {
		return "with IPVS"
	}
	return "with nftables for IPVS"
}
