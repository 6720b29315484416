package plan

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
)

func mapping(protocol lb.Protocol, port uint16, listen, to string) hostfirewall.PortMapping {
	m := hostfirewall.PortMapping{Protocol: protocol, Port: port, To: netip.MustParseAddrPort(to), Name: "web"}
	if listen != "" {
		m.ListenAddr = netip.MustParseAddr(listen)
	}
	return m
}

func listener(protocol lb.Protocol, at string) Listener {
	return Listener{Protocol: protocol, At: netip.MustParseAddrPort(at), Inode: 7}
}

// TestYieldPorts: a program keeps the ports and addresses on which it listens, unless the port was mapped before.
func TestYieldPorts(t *testing.T) {
	four, six := mapping(lb.TCP, 80, "", "169.254.128.2:80"), mapping(lb.TCP, 80, "", "[fd33::2]:80")
	at := mapping(lb.TCP, 80, "192.0.2.1", "169.254.128.2:80")
	both := []hostfirewall.PortMapping{four, six}
	kept4, kept6 := "forward 80/tcp at 127.0.0.1 to 127.0.0.1:80", "forward 80/tcp at ::1 to [::1]:80"
	all := four.String() + ", " + six.String()
	for _, tt := range []struct {
		name      string
		wanted    []hostfirewall.PortMapping
		had       []hostfirewall.PortMapping
		listeners []Listener
		want      string
		yielded   int
	}{
		{"nobody listens", both, nil, nil, all, 0},
		{"other ports and protocols", both, nil,
			[]Listener{listener(lb.UDP, "0.0.0.0:80"), listener(lb.TCP, "[::]:81")}, all, 0},
		{"everywhere", both, nil, []Listener{listener(lb.TCP, "0.0.0.0:80")}, "", 2},
		{"everywhere, but later", both, both, []Listener{listener(lb.TCP, "[::]:80")}, all, 0},
		{"on loopback", both, nil, []Listener{listener(lb.TCP, "127.0.0.1:80"), listener(lb.TCP, "[::1]:80")},
			kept4 + ", " + kept6 + ", " + all, 0},
		{"on loopback, what was left to it is not ours",
			[]hostfirewall.PortMapping{mapping(lb.TCP, 80, "127.0.0.1", "169.254.128.2:80")},
			[]hostfirewall.PortMapping{mapping(lb.TCP, 80, "127.0.0.1", "127.0.0.1:80")},
			[]Listener{listener(lb.TCP, "127.0.0.1:80")}, "", 1},
		{"at the one address", []hostfirewall.PortMapping{at}, nil,
			[]Listener{listener(lb.TCP, "192.0.2.1:80")}, "", 1},
		{"at another address", []hostfirewall.PortMapping{at}, nil,
			[]Listener{listener(lb.TCP, "192.0.2.9:80")}, at.String(), 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			out, yielded := YieldPorts(tt.wanted, tt.had, tt.listeners, nil)
			var got []string
			for _, m := range out {
				got = append(got, m.String())
			}
			if strings.Join(got, ", ") != tt.want || len(yielded) != tt.yielded {
				t.Errorf("%q and %d yielded, want %q and %d", got, len(yielded), tt.want, tt.yielded)
			}
			again, _ := YieldPorts(tt.wanted, out, tt.listeners, nil)
			if fmt.Sprint(again) != fmt.Sprint(out) {
				t.Errorf("the second time %v, the first time %v", again, out)
			}
		})
	}
}

// TestHostPortTaken: a task must not start if a program has its port at every address, or at the only one where it is
// published.
func TestHostPortTaken(t *testing.T) {
	task := localTask("t1", "net", "10.0.1.3/24").Task
	task.Ports = []swarm.PortConfig{
		{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeHost},
		{Protocol: "tcp", TargetPort: 81, PublishedPort: 8081, PublishMode: swarm.PortConfigPublishModeIngress}}
	self := me
	self.Addrs = map[string][]netip.Addr{"eth0": {netip.MustParseAddr("192.0.2.1")}}
	for _, tt := range []struct {
		at, label string
		taken     bool
	}{
		{"0.0.0.0:8080", "", true}, {"[::]:8080", "", true}, {"127.0.0.1:8080", "", false}, {"0.0.0.0:8081", "", false},
		{"0.0.0.0:8080", "eth0", true}, {"192.0.2.1:8080", "eth0", true}, {"127.0.0.1:8080", "eth0", false},
	} {
		task.ServiceLabels = map[string]string{}
		if tt.label != "" {
			task.ServiceLabels[labels.Publish] = tt.label
		}
		y, taken := self.HostPortTaken(task, []Listener{listener(lb.TCP, tt.at)})
		if taken != tt.taken || taken && (y.Port != 8080 || y.By.Inode != 7) {
			t.Errorf("%s, published at %q: %+v, %t", tt.at, tt.label, y, taken)
		}
	}
}

func TestAllMapped(t *testing.T) {
	web := hostfirewall.PortMapping{Protocol: lb.TCP, Port: 80, To: netip.MustParseAddrPort("172.18.0.2:80")}
	moved, udp, six, atAddr := web, web, web, web
	moved.To, udp.Protocol = netip.MustParseAddrPort("172.18.0.3:81"), lb.UDP
	six.To, atAddr.ListenAddr = netip.MustParseAddrPort("[fd00::2]:80"), netip.MustParseAddr("10.0.0.1")
	unchanged := atAddr
	unchanged.To = netip.AddrPortFrom(atAddr.ListenAddr, atAddr.Port)
	had := []hostfirewall.PortMapping{web, unchanged}
	for m, want := range map[hostfirewall.PortMapping]bool{moved: true, udp: false, six: false, atAddr: false} {
		if got := AllMapped([]hostfirewall.PortMapping{web, m}, had); got != want {
			t.Errorf("%s: mapped is %t, want %t", m, got, want)
		}
	}
}
