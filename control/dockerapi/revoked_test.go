package dockerapi

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/routes"
)

// grantUses returns a version of shop_web for each use of a grant that shopUser lacks.
func (c *cluster) grantUses() map[string]swarm.ServiceSpec {
	const host = "http.host=a.shop.example"
	inBank := map[string]string{api.LabelStack: "bank"}
	c.createNetwork("shared")
	c.send(admin, "POST /networks/create",
		network.CreateRequest{Name: "bank_net", Driver: "overlay", Labels: inBank}, "")
	c.send(admin, "POST /secrets/create", c.tlsSecret("bank_cert"), "")
	c.addFile(api.KindConfig, content("bank_config", "text", api.LabelStack+"=bank"))
	return map[string]swarm.ServiceSpec{
		"an external network":   edited(site("shop_web", host), attach("shared")),
		"a host name":           site("shop_web", "http.host=revoked.example"),
		"a stack's network":     edited(site("shop_web", host), attach("bank_net")),
		"a stack's secret":      edited(site("shop_web", host), c.withFiles([]string{"bank_cert"}, nil)),
		"a stack's config":      edited(site("shop_web", host), c.withFiles(nil, []string{"bank_config"})),
		"a stack's certificate": site("shop_web", host, "http.tls=secret:bank_cert"),
		"a stack's volume":      edited(site("shop_web", host), withMount(mount.TypeVolume, "bank_data")),
		"a network and a host":  edited(site("shop_web", "http.host=revoked.example"), attach("shared")),
	}
}

func withMount(kind mount.Type, source string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		s.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: kind, Source: source, Target: "/data"}}
	}
}

func TestDeployerCanStopUsingAnyRevokedGrant(t *testing.T) {
	c := newHTTPManager(t)
	granted := shopUser
	granted.Stacks, granted.Networks = []string{"bank", "shop"}, []string{"shared"}
	granted.Hosts = []string{"*.shop.example", "revoked.example"}
	complying := site("shop_web", "http.host=a.shop.example")
	for name, using := range c.grantUses() {
		for _, query := range []string{"", "&rollback=previous"} {
			t.Log(name, query)
			c.send(granted, createService, complying, "")
			c.send(granted, c.serviceUpdate("shop_web"), using, "")
			c.send(shopUser, c.serviceUpdate("shop_web"), using, "may not")
			response := c.send(shopUser, c.serviceUpdate("shop_web")+query, complying, "")
			s := c.store.View().ServiceByName("shop_web")
			if err := shopUser.CheckOps(c.store.View(), []api.Op{api.Update(s)}); err != nil {
				t.Errorf("the service or its previous version still uses %s: %v", name, err)
			}
			if warns := strings.Contains(response, "cannot be rolled back"); warns != (s.PreviousSpec == nil) {
				t.Errorf("%s: the previous version is %v, and the response is %s", name, s.PreviousSpec, response)
			}
			if using.TaskTemplate.Networks != nil && !s.AwaitsUpdate() && !s.Updating() {
				t.Errorf("%s: clients do not wait for the new tasks", name)
			}
			c.send(admin, "DELETE /services/shop_web", nil, "")
		}
	}
}

// An admin's setting that no grant covers still makes the service the admin's.
func TestDeployerCannotDropTheSettingsOfAnAdmin(t *testing.T) {
	c := newHTTPManager(t)
	c.createNetwork("shared")
	c.addFile(api.KindSecret, content("key", "text"))
	plain := func() swarm.ServiceSpec { return site("shop_web", "http.host=a.shop.example") }
	for _, setting := range []func(*swarm.ServiceSpec){
		withMount(mount.TypeBind, "/"), withMount(mount.TypeVolume, "data"), c.withFiles([]string{"key"}, nil),
	} {
		c.create(edited(edited(plain(), attach("shared")), setting))
		c.send(shopUser, c.serviceUpdate("shop_web"), plain(), "require an admin")
		c.send(admin, "DELETE /services/shop_web", nil, "")
	}
}

// docker service update --network-rm inspects the network first.
func TestDeployerInspectsARevokedNetworkOnlyWhileItIsUsed(t *testing.T) {
	c := newHTTPManager(t)
	c.createNetwork("shared")
	may := func(route *routes.Route) bool {
		_, err := shopUser.Object(c.store.View(), route, "shared")
		return err == nil
	}
	c.create(edited(site("bank_web", "http.host=bank.example"), attach("shared")))
	if may(routes.NetworkInspect) {
		t.Error("the deployer inspects a network of other stacks")
	}
	c.create(edited(site("shop_web", "http.host=a.shop.example"), attach("shared")))
	if !may(routes.NetworkInspect) || may(routes.NetworkRemove) || may(routes.NetworkUpdate) {
		t.Error("the deployer must be able to inspect the network, and nothing else")
	}
}
