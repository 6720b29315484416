package netsync

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/porthold"
	"shoal/dataplane/relay"
	"shoal/node/plan"
)

// holder is a PortHolder in memory. It fails the test if a socket exists without its port mapping, because clients
// would then connect to the socket.
type holder struct {
	t      *testing.T
	kernel *kernel
	ports  []porthold.Port
}

func (h *holder) checkMapped() {
	if len(h.ports) > len(h.kernel.translations[""].PortMappings) {
		h.t.Errorf("%d sockets exist with the mappings %v", len(h.ports), h.kernel.translations[""].PortMappings)
	}
}

func (h *holder) Hold(ports []porthold.Port) error {
	h.ports = slices.Clone(ports)
	h.checkMapped()
	return nil
}

func (h *holder) Release(keep []porthold.Port) {
	h.checkMapped()
	h.ports = slices.DeleteFunc(h.ports, func(p porthold.Port) bool { return !slices.Contains(keep, p) })
}

func portTexts(ports []porthold.Port) (out []string) {
	for _, p := range ports {
		out = append(out, fmt.Sprintf("%s/%s", p.At, p.Protocol))
	}
	return out
}

func hostModeTask(id, addr string, first, count uint32) *api.Task {
	task := aTask(id, addr)
	for port := first; port < first+count; port++ {
		task.Ports = append(task.Ports, swarm.PortConfig{
			Protocol: "tcp", TargetPort: 80, PublishedPort: port, PublishMode: swarm.PortConfigPublishModeHost})
	}
	return task
}

func TestSocketsFollowPublishedPorts(t *testing.T) {
	b := newBed(t)
	held := &holder{t: t, kernel: b.kernel}
	b.cfg.PortHolder = held
	task := hostModeTask("t1", "10.0.1.3/24", 53, 1)
	if err := b.attach(t, task); err != nil {
		t.Fatal(err)
	}
	check := func(when string, want ...string) {
		t.Helper()
		b.fullSync = time.Time{}
		if err := b.step(t.Context()); err != nil || !slices.Equal(portTexts(held.ports), want) {
			t.Errorf("%s: holds %q, want %q (%v)", when, portTexts(held.ports), want, err)
		}
	}
	handover := func(label string) {
		web := *b.services[0]
		web.Spec.Labels, web.Endpoint.Ports = map[string]string{labels.Handover: label}, task.Ports
		b.services = []*api.Service{&web}
	}
	check("before the task runs")
	b.SetLive("t1", true)
	check("the task runs", "0.0.0.0:53/tcp", "[::]:53/tcp")
	handover(labels.TakeAllPorts)
	check("dockerd is about to bind the port")
	handover("")
	check("after the migration", "0.0.0.0:53/tcp", "[::]:53/tcp")
	b.SetLive("t1", false)
	check("the task has stopped")

	b.kernel.listeners = []plan.Listener{{Protocol: lb.TCP, At: netip.MustParseAddrPort("127.0.0.53:53")}}
	b.SetLive("t1", true)
	check("a resolver listens at one address", "[::]:53/tcp")
	b.kernel.listeners = nil
	check("the resolver restarts", "[::]:53/tcp")
}

func TestSocketsAreBounded(t *testing.T) {
	b := newBed(t)
	held := &holder{t: t, kernel: b.kernel}
	b.cfg.PortHolder = held
	single := hostModeTask("t2", "10.0.1.4/24", 60000, 1)
	single.Slot = 2
	if err := b.attach(t, hostModeTask("t1", "10.0.1.3/24", 10000, heldPortsMax), single); err != nil {
		t.Fatal(err)
	}
	b.SetLive("t1", true)
	b.SetLive("t2", true)
	if err := b.step(t.Context()); err != nil || len(held.ports) != heldPortsMax ||
		!slices.Contains(portTexts(held.ports), "[::]:60000/tcp") {
		t.Errorf("holds %d ports, which must include that of the second task (%v)", len(held.ports), err)
	}
}

func TestPortsThatOtherSocketsNeedAreNotHeld(t *testing.T) {
	floating, own := netip.MustParseAddr("192.0.2.100"), netip.MustParseAddr("192.0.2.1")
	to4, to6 := netip.MustParseAddrPort("172.17.0.2:80"), netip.MustParseAddrPort("[fd00::2]:80")
	host := hostfirewall.Firewall{FloatingAddrs: []netip.Addr{floating}, PortMappings: []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 22, ListenAddr: floating, To: to4},
		{Protocol: lb.SCTP, Port: 80, To: to4},
		{Protocol: lb.UDP, Port: 81, ListenAddr: own, To: to4},
		{Protocol: lb.TCP, Port: 82, To: to4},
		{Protocol: lb.TCP, Port: 82, To: to6},
	}}
	relays := []relay.Port{{Protocol: lb.TCP, Listen: netip.MustParseAddrPort("[::1]:82"), To: to6}}
	ports, _ := portsToHold(host, relays, nil, nil)
	if got, want := portTexts(ports), []string{"192.0.2.1:81/udp", "0.0.0.0:82/tcp"}; !slices.Equal(got, want) {
		t.Errorf("holds %q, want %q", got, want)
	}
}
