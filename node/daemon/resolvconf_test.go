package daemon

import (
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/dns/resolvconf"
	"shoal/dns/server"
)

// TestResolvConf: the task's lists replace the daemon's, and those replace the host's.
func TestResolvConf(t *testing.T) {
	path := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(path, []byte("nameserver 192.0.2.53\nsearch corp.example\noptions rotate ndots:1\n"),
		0o644); err != nil {
		t.Fatal(err)
	}
	addr := netip.MustParseAddr
	given := resolvconf.Config{
		Servers: []netip.Addr{addr("192.0.2.1")},
		Search:  []string{"node.example"},
		Options: []string{"edns0"},
	}
	for _, tt := range []struct {
		name  string
		given resolvconf.Config
		dns   *swarm.DNSConfig
		file  string // content after the nameserver line
		ask   server.Task
	}{
		{"the machine's", resolvconf.Config{}, nil, "search corp.example\noptions rotate ndots:1\n",
			server.Task{DomainNeeded: true}},
		{"the daemon's", given, nil, "search node.example\noptions edns0 ndots:0\n",
			server.Task{Servers: []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:53")}}},
		{"the task's", given, &swarm.DNSConfig{
			Nameservers: []netip.Addr{
				addr("127.0.0.11"), addr("192.0.2.2"), addr("fd00::2"), addr("192.0.2.3"), addr("192.0.2.4")},
			Search: []string{"."}, Options: []string{"ndots:2"}},
			"options ndots:2\n", server.Task{DomainNeeded: true, Servers: []netip.AddrPort{
				netip.MustParseAddrPort("192.0.2.2:53"), netip.MustParseAddrPort("[fd00::2]:53"),
				netip.MustParseAddrPort("192.0.2.3:53")}}},
		{"nobody but itself", given,
			&swarm.DNSConfig{Nameservers: []netip.Addr{addr("127.0.0.11")}, Options: []string{"ndots:0"}},
			"search node.example\noptions ndots:0\n", server.Task{NoMachineServers: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := newHostFiles(path, tt.given)
			task := &api.Task{}
			task.Spec.ContainerSpec = &swarm.ContainerSpec{DNSConfig: tt.dns}
			if got := h.ResolvConf(task); got != "nameserver 127.0.0.11\n"+tt.file {
				t.Errorf("got %q, want %q", got, tt.file)
			}
			if got := h.dnsSettings(task); !reflect.DeepEqual(got, tt.ask) {
				t.Errorf("asks %+v, want %+v", got, tt.ask)
			}
		})
	}
	h := newHostFiles(path+" that is not there", resolvconf.Config{})
	if got := h.ResolvConf(&api.Task{}); got != "nameserver 127.0.0.11\noptions ndots:0\n" {
		t.Errorf("without a file and a container: %q", got)
	}
}

// TestResolvConfInTheNodesOwnNetwork: the task gets the host's file unchanged, unless it has DNS settings.
func TestResolvConfInTheNodesOwnNetwork(t *testing.T) {
	const text = "# by hand\nnameserver 127.0.0.53\nsearch corp.example\noptions edns0 trust-ad\n"
	path := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	h := newHostFiles(path, resolvconf.Config{})
	task := &api.Task{}
	task.NetworksAttachments = []swarm.NetworkAttachment{{Network: api.PredefinedNetwork(api.NetworkHost).Network}}
	task.Spec.ContainerSpec = &swarm.ContainerSpec{}
	if got := h.ResolvConf(task); got != text {
		t.Errorf("got %q", got)
	}
	task.Spec.ContainerSpec.DNSConfig = &swarm.DNSConfig{Nameservers: []netip.Addr{netip.MustParseAddr("192.0.2.2")}}
	if got := h.ResolvConf(task); got != "nameserver 192.0.2.2\nsearch corp.example\noptions edns0 trust-ad\n" {
		t.Errorf("with a server of its own: %q", got)
	}
}

func TestUpstreamsAreTheServersBehindSystemdResolved(t *testing.T) {
	const stub, behind = "nameserver 127.0.0.53\n", "nameserver 192.0.2.53\nnameserver 127.0.0.1\n"
	for name, tt := range map[string]struct {
		host, resolved string
		want           []netip.Addr
	}{
		"own server":      {"nameserver 192.0.2.1\n", behind, []netip.Addr{netip.MustParseAddr("192.0.2.1")}},
		"stub":            {stub, behind, []netip.Addr{netip.MustParseAddr("192.0.2.53")}},
		"stub, no server": {stub, "", nil},
	} {
		dir := t.TempDir()
		h := newHostFiles(filepath.Join(dir, "host"), resolvconf.Config{})
		h.resolved.path = filepath.Join(dir, "resolved")
		for path, text := range map[string]string{h.path: tt.host, h.resolved.path: tt.resolved} {
			if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got := h.upstreams(); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
