package dockerapi

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

// An admin can give a deployer's objects to the services of other stacks.
func TestDeployerSeesNoUsersInOtherStacks(t *testing.T) {
	c, own := newHTTPManager(t), map[string]string{api.LabelStack: "shop"}
	c.send(shopUser, "POST /secrets/create", c.tlsSecret("shop_cert"), "")
	c.send(shopUser, "POST /configs/create",
		swarm.ConfigSpec{Annotations: swarm.Annotations{Name: "shop_conf", Labels: own}, Data: []byte("x")}, "")
	c.send(shopUser, "POST /networks/create",
		map[string]any{"Name": "shop_net", "Driver": "overlay", "Labels": own}, "")
	config := &swarm.ConfigReference{ConfigID: c.store.View().File(api.KindConfig, "shop_conf").ObjectID(),
		ConfigName: "shop_conf", File: &swarm.ConfigReferenceFileTarget{Name: "conf", UID: "0", GID: "0"}}
	bank := edited(site("bank_web", "http.host=bank.shop.example", "http.tls=secret:shop_cert"), attach("shop_net"))
	bank.TaskTemplate.ContainerSpec.Configs = []*swarm.ConfigReference{config}
	c.create(bank)
	const inspect = "GET /networks/shop_net?verbose=true"
	if !strings.Contains(c.send(admin, inspect, nil, ""), "bank_web") ||
		strings.Contains(c.send(shopUser, inspect, nil, ""), "bank_web") {
		t.Error("only the admin should see the other stack's service on the network")
	}
	for request, body := range map[string]any{
		"DELETE /secrets/shop_cert": nil, "DELETE /configs/shop_conf": nil, "DELETE /networks/shop_net": nil,
		c.secretUpdate("shop_cert"): c.tlsSecret("shop_cert"),
	} {
		if got := c.send(shopUser, request, body, "(outside your stacks)"); strings.Contains(got, "bank") {
			t.Errorf("%s reveals another stack: %s", request, got)
		}
		if body == nil {
			c.send(admin, request, nil, "bank_web")
		}
	}
}
