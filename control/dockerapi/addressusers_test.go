package dockerapi

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func withFloatingAddresses(t *testing.T) *cluster {
	c := newHTTPManager(t)
	c.api.mountAddresses(c.router)
	for name, addr := range map[string]string{"web": "10.92.0.80", "mail": "10.92.0.25"} {
		c.send(admin, "POST /shoal/addresses",
			api.AddressSpec{Name: name, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}, "")
	}
	return c
}

// publishedAt returns a service that publishes a port at the addresses, or at all addresses.
func publishedAt(name string, port uint32, addrs string) swarm.ServiceSpec {
	s := spec(name, publish(swarm.PortConfig{TargetPort: 80, PublishedPort: port}))
	if addrs != "" {
		s.Labels = map[string]string{labels.Publish: addrs}
	}
	return s
}

func TestServicesAtFloatingAddresses(t *testing.T) {
	c := withFloatingAddresses(t)
	c.send(admin, createService, publishedAt("a", 53, "@wbe"), "netctl address create wbe IP")
	c.send(admin, createService, publishedAt("a", 53, "@web"), "")
	c.send(admin, createService, publishedAt("b", 53, "@mail,@web"), "to different floating addresses")
	if got := c.send(shopUser, createService, edited(publishedAt("shop_b", 53, "@web"), func(s *swarm.ServiceSpec) {
		s.Labels[api.LabelStack] = "shop"
	}), "port '53'"); strings.Contains(got, "service 'a'") {
		t.Errorf("the error reveals another stack: %s", got)
	}
	c.send(admin, createService, publishedAt("b", 53, "@mail"), "")
	c.send(admin, c.serviceUpdate("b"), publishedAt("b", 53, ""), "port '53' is already in use by service 'a'")
	c.send(admin, "DELETE /shoal/addresses/mail", nil, "in use by service b")

	allocated := c.store.View().ServiceByName("b").Copy()
	allocated.Endpoint.Ports = allocated.Spec.EndpointSpec.Ports
	c.commit(api.Update(allocated))
	c.send(admin, c.serviceUpdate("b"), publishedAt("b", 5353, "10.92.0.25"), "")
	c.send(admin, "DELETE /shoal/addresses/mail", nil, "in use by service b")
	c.send(admin, c.serviceUpdate("b"), publishedAt("b", 5353, ""), "")
	c.send(admin, "DELETE /shoal/addresses/mail", nil, "")
}

func TestProxyAtFloatingAddress(t *testing.T) {
	const setUp = "POST /shoal/http/settings"
	c := withFloatingAddresses(t)
	c.send(admin, setUp, api.HTTPSetup{Addrs: new("@wbe")}, "floating address wbe not found")
	c.send(admin, setUp, api.HTTPSetup{Addrs: new("@web")}, "")
	c.send(admin, "DELETE /shoal/addresses/web", nil, "in use by the HTTP proxy")
	c.send(admin, createService, site("shop_web", "http.host=a.shop.example"), "")
	c.send(admin, createService, publishedAt("imap", 443, "@web"), "is used by the HTTP proxy")
	c.send(admin, createService, publishedAt("imap", 443, "@mail"), "")
	c.send(admin, createService, site("shop_api", "http.host=b.shop.example"), "")
	for _, addrs := range []string{"", "@mail", "@web,eth0"} {
		c.send(admin, setUp, api.HTTPSetup{Addrs: &addrs}, "service 'imap'")
	}
}
