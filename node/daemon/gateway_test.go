package daemon

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/node/bridges"
	"shoal/node/plan"
	"shoal/overlay/vxlan"
)

// hostLink returns an interface with an address, the route to its subnet, and further routes.
func hostLink(name, addr string, routes ...string) vxlan.HostLink {
	own := netip.MustParsePrefix(addr)
	l := vxlan.HostLink{Name: name, Addrs: []netip.Addr{own.Addr()}, Inner: name != "eth0" && name != "tun0"}
	if !own.IsSingleIP() {
		l.Routes = append(l.Routes, own.Masked())
	}
	for _, r := range routes {
		l.Routes = append(l.Routes, netip.MustParsePrefix(r))
	}
	return l
}

func TestGatewaySubnetSelection(t *testing.T) {
	type links = vxlan.HostLinks
	prefix := netip.MustParsePrefix
	home, clashing := hostLink("eth0", "192.168.1.20/24"), hostLink("eth0", "172.18.0.11/16")
	vpn := func(routes ...string) vxlan.HostLink { return hostLink("tun0", "10.8.0.6/32", routes...) }
	for name, tt := range map[string]struct {
		gatewayChoice
		want string // the subnet, and a part of the warning
	}{
		"usual":            {gatewayChoice{links: links{home}}, "172.18.0.0/16"},
		"LAN":              {gatewayChoice{links: links{clashing}}, "172.19.0.0/16"},
		"small LAN":        {gatewayChoice{links: links{hostLink("eth0", "172.18.200.3/28")}}, "172.19.0.0/16"},
		"single address":   {gatewayChoice{links: links{hostLink("eth0", "172.18.0.11/32")}}, "172.19.0.0/16"},
		"full-tunnel VPN":  {gatewayChoice{links: links{vpn("0.0.0.0/1", "128.0.0.0/1")}}, "172.18.0.0/16"},
		"VPN to 172.16/12": {gatewayChoice{links: links{home, vpn("172.16.0.0/12")}}, "192.168.240.0/20"},
		"VPN to all private ranges": {
			gatewayChoice{links: links{vpn("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")}}, "198.18.0.0/16"},
		"nothing free": {
			gatewayChoice{links: links{vpn("172.16.0.0/12", "192.168.0.0/16", "198.18.0.0/15")}},
			"172.18.0.0/16 unused subnet with --gateway-subnet"},
		"nothing free, and the LAN": {
			gatewayChoice{links: links{clashing, vpn("172.16.0.0/12", "192.168.0.0/16", "198.18.0.0/15")}},
			"172.19.0.0/16 unused subnet with --gateway-subnet"},
		"dockerd": {gatewayChoice{links: links{home, hostLink("docker_gwbridge", "172.18.0.1/16"),
			hostLink("br-1f2e", "172.19.0.1/16")}}, "172.20.0.0/16"},
		"DNS server": {gatewayChoice{reserved: []netip.Prefix{prefix("172.18.0.2/32")}}, "172.19.0.0/16"},
		"remembered": {gatewayChoice{remembered: prefix("172.21.0.0/16"), links: links{home}}, "172.21.0.0/16"},
		"remembered, but now the LAN": {
			gatewayChoice{remembered: prefix("172.18.0.0/16"), links: links{clashing}}, "172.19.0.0/16"},
		"in use by running tasks": {gatewayChoice{links: links{home, vpn("172.16.0.0/12"),
			hostLink(plan.GatewayBridge, "172.18.0.1/16", "fe80::/64")}}, "172.18.0.0/16"},
		"in use, and cuts the host off": {
			gatewayChoice{links: links{hostLink(plan.GatewayBridge, "172.18.0.1/16"), clashing}}, "172.19.0.0/16"},
		"configured": {gatewayChoice{configured: prefix("172.18.128.0/17"), remembered: prefix("172.21.0.0/16"),
			links: links{hostLink("docker_gwbridge", "172.18.0.1/16")}}, "172.18.128.0/17"},
		"configured, but the LAN": {gatewayChoice{configured: prefix("172.18.0.0/20"), links: links{clashing}},
			"172.19.0.0/16 address 172.18.0.11 on interface eth0"},
	} {
		subnet, warnings := tt.subnet()
		want, warning, warns := strings.Cut(tt.want, " ")
		if subnet.String() != want || warns != (len(warnings) > 0) || warns && !strings.Contains(warnings[0], warning) {
			t.Errorf("%s: got %s, %q; want %s", name, subnet, warnings, tt.want)
		}
	}
}

func TestParseGatewaySubnet(t *testing.T) {
	for text, valid := range map[string]bool{
		"172.18.128.0/17": true, "10.200.0.0/16": true, "192.168.77.0/24": true, "100.100.0.0/16": true,
		"172.18.0.1/16": false, "172.18.0.0/25": false, "172.0.0.0/8": false, "8.8.8.0/24": false,
		"169.254.0.0/16": false, "fd00::/16": false, "": false,
	} {
		if _, err := ParseGatewaySubnet(text); (err == nil) != valid {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// linksKernel is a kernel that only lists the host's interfaces. Any other call panics.
type linksKernel struct {
	Kernel
	links vxlan.HostLinks
}

func (k linksKernel) HostLinks() (vxlan.HostLinks, error) { return k.links, nil }
func (linksKernel) Close() error                          { return nil }

func TestGatewaySubnetAcrossRestarts(t *testing.T) {
	home, clashing := hostLink("eth0", "192.168.1.20/24"), hostLink("eth0", "172.18.0.11/16")
	cfg := Config{StateDir: t.TempDir(), ExecDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)}
	for _, start := range []struct {
		name       string
		link       vxlan.HostLink
		flag, want string
	}{
		{"the LAN has the default subnet", clashing, "", "172.19.0.0/16"},
		{"the selection is remembered", home, "", "172.19.0.0/16"},
		{"the flag overrides it", home, "10.200.0.0/16", "10.200.0.0/16"},
		{"the flag is removed", home, "", "172.19.0.0/16"},
	} {
		cfg.GatewaySubnet, _ = netip.ParsePrefix(start.flag) // invalid without the flag
		d := &Daemon{cfg: cfg, bridges: &bridges.Store{}, files: &hostFiles{},
			capabilities: &capabilities{findings: map[string][]api.Condition{}}}
		d.host.OpenKernel = func(string) (Kernel, error) { return linksKernel{links: vxlan.HostLinks{start.link}}, nil }
		if subnet, err := d.selectGateway(); err != nil || subnet.String() != start.want {
			t.Fatalf("%s: got %s, %v; want %s", start.name, subnet, err, start.want)
		}
	}
}
