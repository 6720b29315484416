package stackfile

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

// addressNetworks declares networks for the services that follow it. The subnet of back is in the default pool.
const addressNetworks = `
networks:
  back: {ipam: {config: [{subnet: 10.0.9.0/24}, {subnet: "fd00:9::/64"}]}}
  lan:
    driver: macvlan
    driver_opts: {parent: eth0}
    ipam: {config: [{subnet: 10.1.1.0/24, ip_range: 10.1.1.192/27, aux_addresses: {nas: 10.1.1.200}}]}
  wifi: {driver: ipvlan, ipam: {config: [{subnet: 10.1.2.0/24}]}}
  old: {external: true}
services:
`

func withNetworks(services ...string) string {
	return addressNetworks + "  " + strings.Join(services, "\n  ")
}

func loadOrError(t *testing.T, text string) (*Stack, error) {
	return Load(t.Context(), Source{Name: "shop", Files: []string{"-"}, Stdin: strings.NewReader(text)})
}

func (m *managers) label(t *testing.T, service, label string) string {
	return as[swarm.ServiceSpec](t, m.services[service]).Labels[label]
}

func TestStaticAddressesAreReservedAndExported(t *testing.T) {
	file := withNetworks(`app: {image: app, networks: [back, wifi]}`,
		`dns: {image: dns, networks: {back: {ipv4_address: 10.0.9.2, ipv6_address: "FD00:9::2"},
    lan: {ipv4_address: 10.1.1.53}}}`,
		`debug: {image: debug, profiles: [debug], networks: {back: {ipv4_address: 10.0.9.3}}}`,
		`mail: {image: mail, networks: [back], deploy: {labels: {shoal.address: 10.0.9.4}}}`)
	m, never := newManagers(), Options{ResolveImage: ResolveNever}
	plan, err := loadText(t, file).Plan(t.Context(), m, never)
	if text := fmt.Sprint(plan); err != nil || strings.Contains(text, "shoal.address=") {
		t.Errorf("the first plan shows reservations: %v, %s", err, text)
	}
	out := m.deploy(t, loadText(t, file), ResolveNever)
	if !strings.HasSuffix(out, "shop_dns\nCreating service shop_mail\nCreating service shop_app\n") {
		t.Errorf("services with static addresses are not created first:\n%s", out)
	}
	if got := m.label(t, "shop_dns", labels.Address); got != "10.0.9.2,10.1.1.53,fd00:9::2" {
		t.Errorf("the label is %q", got)
	}
	for name, want := range map[string]string{
		"shop_back": "swarm map[shoal.address=10.0.9.2:10.0.9.2 shoal.address=10.0.9.3:10.0.9.3 " +
			"shoal.address=10.0.9.4:10.0.9.4] map[shoal.address=fd00:9::2:fd00:9::2]",
		"shop_lan":  "swarm map[nas:10.1.1.200 shoal.address=10.1.1.53:10.1.1.53]",
		"shop_wifi": "swarm map[]",
	} {
		got := m.networks[name].Scope
		for _, pool := range m.networks[name].IPAM.Config {
			got += fmt.Sprint(" ", pool.AuxAddress)
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	exported, _, err := Write(t.Context(), m, "shop")
	if err != nil || strings.Contains(string(exported), "shoal.address=") {
		t.Errorf("the exported file contains reservations: %v\n%s", err, exported)
	}
	for _, text := range []string{file, string(exported)} {
		if got := m.plan(t, text, never); !strings.HasPrefix(got, "|") || strings.Contains(got, "cannot be changed") {
			t.Errorf("a repeated deployment differs: %s\n%s", got, text)
		}
	}
	got := m.plan(t, strings.Replace(file, "10.0.9.2,", "10.0.9.7,", 1), never)
	if !strings.HasPrefix(got, "update shop_dns true;") || strings.Contains(got, "cannot be changed") {
		t.Errorf("the plan for another address is %s", got)
	}
	got = m.plan(t, strings.Replace(file, "deploy: {", "deploy: {replicas: 2, ", 1), never)
	if !strings.HasPrefix(got, "update shop_mail true;") {
		t.Errorf("the plan for a second replica is %s", got)
	}
}

func TestExportKeepsRequiredSubnets(t *testing.T) {
	m := newManagers()
	m.deploy(t, loadText(t, withNetworks(`app: {image: app, networks: [back, wifi]}`)), ResolveNever)
	for keys, want := range map[string]bool{"": false, "ipv4_address: 10.0.9.2": true} {
		app := `app: {image: app, networks: {wifi: {}, back: {` + keys + `}}}`
		m.deploy(t, loadText(t, withNetworks(app)), ResolveNever)
		file, _, err := Write(t.Context(), m, "shop")
		if text := string(file); err != nil || strings.Contains(text, "10.0.9.0/24") != want ||
			!strings.Contains(text, "10.1.2.0/24") {
			t.Errorf("with %q: %v\n%s", keys, err, file)
		}
	}
}

func TestInvalidStaticAddressesAreReported(t *testing.T) {
	for networks, want := range map[string]string{
		`back: {ipv4_address: 10.1.1.5}, lan: {}`: "no subnet of network back contains 10.1.1.5",
		`default: {ipv4_address: 10.0.9.5}`:       "no subnet of network default contains 10.0.9.5",
		`back: {ipv4_address: 10.0.9.2}`:          "10.0.9.2 is already used by service dns",
		`back: {ipv6_address: "fd00:9:0::2"}`:     "fd00:9::2 is already used by service dns",
		`back: {ipv4_address: 10.0.9.5/24}`:       `invalid address "10.0.9.5/24"`,
		`back: {ipv6_address: 10.0.9.5}`:          `ipv6_address: invalid address "10.0.9.5"`,
		`old: {ipv4_address: 192.0.2.5}`:          "<nil>",
	} {
		s, err := loadOrError(t, withNetworks(`web: {image: web, networks: {`+networks+`}}`,
			`dns: {image: dns, networks: {back: {ipv4_address: 10.0.9.2, ipv6_address: "fd00:9::2"}}}`))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", networks, err, want)
		}
		if s != nil && want != "<nil>" {
			t.Errorf("%s: the stack was loaded", networks)
		}
	}
}

// Earlier releases deployed these files without the address.
func TestUnusableAddressIsOmitted(t *testing.T) {
	file := func(addr string) string {
		return "networks: {back: {ipam: {config: [{subnet: 10.0.9.0/24}]}}}\n" +
			"services: {web: {image: web, networks: {back: {ipv4_address: " + addr + "}}}}"
	}
	if notes := strings.Join(loadText(t, file("10.0.8.2")).Notes, "\n"); !strings.Contains(notes, "no subnet of") {
		t.Error(notes)
	}
	for version, want := range map[int]string{labels.AddressVersion - 1: "", labels.AddressVersion: "10.0.9.2"} {
		m := newManagers()
		m.nodes = []swarm.Node{{Description: api.WithVersion(swarm.NodeDescription{Hostname: "h2"}, version)}}
		out := m.deploy(t, loadText(t, file("10.0.9.2")), ResolveNever)
		if m.label(t, "shop_web", labels.Address) != want || strings.Contains(out, "node h2 runs") != (want == "") {
			t.Errorf("version %d: %s", version, out)
		}
	}
}

func TestLegacyParserReportsOmittedAddress(t *testing.T) {
	s := loadText(t, "networks: {back: {}}\nservices: {web: {image: web, "+onlyLegacy+
		", networks: {back: {ipv4_address: 10.0.9.2}}}}")
	if notes := strings.Join(s.Notes, "\n"); !strings.Contains(notes, leftOut+"service web: networks.back.ipv4_") {
		t.Error(notes)
	}
}

func TestMACAddressRequiresMacvlan(t *testing.T) {
	const mac = `mac_address: "02:00:00:00:00:01"`
	for _, c := range []struct{ keys, external, label, message string }{
		{mac + ", networks: [back, lan]", "", "02:00:00:00:00:01", ""},
		{"networks: {back: {}, lan: {" + mac + "}}", "", "02:00:00:00:00:01", ""},
		{mac + `, networks: {lan: {mac_address: "02:00:00:00:00:02"}}`, "", "02:00:00:00:00:02", ""},
		{mac + ", networks: [lan, old]", "overlay", "02:00:00:00:00:01", ""},
		{mac + ", networks: [old]", "macvlan", "02:00:00:00:00:01", ""},
		{mac + ", networks: [old]", "overlay", "", "mac_address is ignored"},
		{"networks: {lan: {}, old: {" + mac + "}}", "overlay", "", "mac_address is ignored"},
		{mac + ", networks: [wifi]", "", "", "attach the service to a macvlan network"},
		{"networks: {lan: {}, back: {" + mac + "}}", "", "", "networks.back.mac_address is supported only"},
	} {
		m, label := newManagers(), ""
		m.networks["old"] = network.Network{Name: "old", Scope: "swarm", Driver: c.external}
		s, err := loadOrError(t, withNetworks("web: {image: web, "+c.keys+"}"))
		out := fmt.Sprint(err)
		if err == nil {
			out, label = m.deploy(t, s, ResolveNever), m.label(t, "shop_web", labels.MACAddress)
		}
		if label != c.label || !strings.Contains(out, c.message) {
			t.Errorf("%s: got the label %q and %s", c.keys, label, out)
		}
	}
}

func TestNetworkOfOneNodeIsRejected(t *testing.T) {
	for want, n := range map[string]network.Network{
		"re-create it with netctl network create -d ipvlan --scope swarm": {Name: "old", Driver: "ipvlan"},
		"--scope swarm --config-from old":                                 {Name: "old", ConfigOnly: true},
		"replace it with an overlay network":                              {Name: "old", Driver: "bridge"},
		"netctl network rm shop_lan":                                      {Name: "shop_lan", Driver: "macvlan"},
	} {
		m := newManagers()
		m.networks["old"], n.Scope = network.Network{Name: "old", Scope: "swarm"}, "local"
		m.networks[n.Name] = n
		s := loadText(t, withNetworks("web: {image: web, networks: [old, lan]}"))
		_, err := s.Deploy(t.Context(), m, Options{ResolveImage: ResolveNever})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestOneOffJobKeepsOnlyTheOutboundAddress(t *testing.T) {
	m := newManagers()
	m.deploy(t, loadText(t, withNetworks(`web: {image: web, mac_address: "02:00:00:00:00:01",
    networks: {lan: {ipv4_address: 10.1.1.53}}, deploy: {labels: {shoal.outbound: vps}}}`)), ResolveNever)
	got := (&OneOff{Service: "web"}).job(as[swarm.ServiceSpec](t, m.services["shop_web"])).Labels
	if got[labels.Outbound] != "vps" || got[labels.Address]+got[labels.MACAddress] != "" {
		t.Errorf("the job has the labels %v", got)
	}
	out := m.deploy(t, loadText(t, withNetworks("web: {image: web}")), ResolveNever)
	if !strings.Contains(out, `removing shoal.outbound="vps"`) {
		t.Errorf("no warning about the removed gateway: %s", out)
	}
}
