package dockerapi

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/control/api/routes"
)

type labelSet = map[string]string

// expectAs sends a POST request. It must succeed if want is "", and otherwise fail with that text and change nothing.
func (c *cluster) expectAs(caller access.Caller, want, path string, body any) {
	c.Helper()
	raw, err := json.Marshal(body)
	if err != nil {
		c.Fatal(err)
	}
	r := httptest.NewRequestWithContext(access.WithCaller(c.Context(), caller), http.MethodPost, path,
		strings.NewReader(string(raw)))
	r.Header.Set("Content-Type", "application/json")
	w, index := httptest.NewRecorder(), c.store.View().Index()
	c.router.ServeHTTP(w, r)
	failed := w.Code >= http.StatusBadRequest
	if failed != (want != "") || !strings.Contains(w.Body.String(), want) || failed && c.store.View().Index() != index {
		c.Errorf("%s %s: got %d %s, want %q", path, raw, w.Code, w.Body, want)
	}
}

func (c *cluster) expectPost(want, path string, body any) {
	c.Helper()
	c.expectAs(access.Admin(access.Root), want, path, body)
}

func (c *cluster) expectUpdate(want, query string, next swarm.ServiceSpec) {
	c.Helper()
	stored := c.store.View().ServiceByName(next.Name)
	c.expectPost(want, "/services/"+next.Name+"/update?version="+version(stored)+query, next)
}

func (c *cluster) reportMissing(feature string, state swarm.NodeState) {
	n := &api.Node{Number: uint32(len(c.store.View().Nodes()) + 1)}
	n.ID, n.Spec.Role, n.Status.State = api.NewID(), swarm.NodeRoleWorker, state
	n.Description = api.WithVersion(swarm.NodeDescription{Hostname: "old-kernel"}, api.ProtocolVersion)
	n.Capabilities.Missing = map[string]string{feature: "no module"}
	c.commit(api.Create(n))
}

func newPolicyManager(t *testing.T) *cluster {
	c := newManager(t)
	c.upgrade()
	return c
}

func overlay(name string, set labelSet) network.CreateRequest {
	return network.CreateRequest{Name: name, Driver: "overlay", Labels: set}
}

func localNetwork(driver string, set labelSet) network.CreateRequest {
	request := network.CreateRequest{Name: "lan", Driver: driver, Labels: set,
		IPAM: &network.IPAM{Config: []network.IPAMConfig{{Subnet: netip.MustParsePrefix("192.168.7.0/24")}}}}
	if api.HasParent(driver) {
		request.Options = labelSet{api.ParentOption: "eth0"}
	}
	return request
}

func addLabel(label, value string) api.NetworkUpdate {
	return api.NetworkUpdate{AddLabels: labelSet{label: value}}
}

var (
	meshPort   = publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 8080})
	inHostMode = publish(swarm.PortConfig{TargetPort: 80, PublishedPort: 8080, PublishMode: "host"})
)

func TestUnenforceablePolicyIsRejected(t *testing.T) {
	const from, to, mode = labels.AllowFrom, labels.AllowTo, labels.AllowMode
	plain := func(*swarm.ServiceSpec) {}
	proxied := func(list string) labelSet {
		return labelSet{from: list, labels.HTTPHost + ".80": "shop.example.com", labels.HTTPTLS: "off"}
	}
	for name, tt := range map[string]struct {
		set  labelSet
		edit func(*swarm.ServiceSpec)
		want string
	}{
		"both lists":          {labelSet{from: "api:5432, containers", to: "example.com"}, plain, ""},
		"from on host":        {labelSet{from: "none"}, attach("host"), "cannot be enforced on the host network"},
		"to on host":          {labelSet{to: "none"}, attach("host"), "cannot be enforced on the host network"},
		"watch on host":       {labelSet{mode: "watch"}, attach("host"), "cannot be enforced on the host network"},
		"enforce on host":     {labelSet{mode: "enforce"}, attach("host"), ""},
		"none network":        {labelSet{from: "none", to: "none"}, attach("none"), ""},
		"local macvlan":       {labelSet{from: "none"}, attach("lan"), "network lan not found"},
		"bridge":              {labelSet{from: "none"}, attach("bridge"), "not supported"},
		"stack outside":       {labelSet{from: "stack:80"}, plain, "not part of a stack"},
		"stack inside":        {labelSet{from: "stack", api.LabelStack: "shop"}, plain, ""},
		"prefix":              {labelSet{from: "10.0.0.0/8:80"}, meshPort, ""},
		"prefix without port": {labelSet{from: "10.0.0.0/8"}, plain, "matches no published port"},
		"published number":    {labelSet{from: "10.0.0.0/8:8080"}, meshPort, "use the target port 80"},
		"any, published":      {labelSet{from: "10.0.0.0/8, any:8080"}, meshPort, "use the target port 80"},
		"any, both ports":     {labelSet{from: "10.0.0.0/8, any:8080, any:80"}, meshPort, ""},
		"any, no prefix":      {labelSet{from: "any:8080"}, meshPort, ""},
		"any, other port":     {labelSet{from: "10.0.0.0/8, any:9090"}, meshPort, ""},
		"other protocol":      {labelSet{from: "10.0.0.0/8:80/udp"}, meshPort, "matches no published port"},
		"prefix with NAT":     {labelSet{from: "10.0.0.0/8", labels.Source: "nat"}, meshPort, "source=nat"},
		"host mode with NAT":  {labelSet{from: "10.0.0.0/8", labels.Source: "nat"}, inHostMode, ""},
		"names with NAT":      {labelSet{from: "api", labels.Source: "nat"}, meshPort, ""},
		"to with direct":      {labelSet{to: "any", labels.Return: "direct"}, meshPort, "direct return bypasses"},
		"watch with direct":   {labelSet{mode: "watch", labels.Return: "direct"}, meshPort, "direct return bypasses"},
		"from with direct":    {labelSet{from: "10.0.0.0/8", labels.Return: "direct"}, meshPort, ""},
		"proxy port":          {proxied("10.0.0.0/8"), meshPort, "add the entry any:80"},
		"open proxy port":     {proxied("10.0.0.0/8, any:80"), meshPort, ""},
		"proxy and names":     {proxied("none"), meshPort, ""},
		"proxy and host mode": {proxied("10.0.0.0/8"), inHostMode, ""},
		"prefix for proxy":    {proxied("10.0.0.0/8"), plain, labels.HTTPClients},
		"upper case":          {labelSet{"SHOAL.ALLOW.FROM": "none"}, plain, "use shoal.allow.from"},
		"container label":     {nil, containerLabelled(labelSet{from: "none"}), "deploy.labels"},
		"container typo":      {nil, containerLabelled(labelSet{"Shoal.Allow.To": "none"}), "deploy.labels"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newPolicyManager(t)
			c.expectPost("", "/networks/create", localNetwork("macvlan", nil))
			next := spec("web", labelled(tt.set), tt.edit)
			checked := c.as(access.Admin(access.Root), "POST", routes.StackCheck.Path(),
				stackStep(t, api.KindService, "web", next))
			if !strings.Contains(checked, tt.want) || strings.Contains(checked, "Errors") != (tt.want != "") {
				t.Errorf("the stack check returned %s, want %q", checked, tt.want)
			}
			if tt.want != "" {
				c.expectPost(tt.want, "/services/create", next)
			}
			c.create(spec("web"))
			c.expectUpdate(tt.want, "", next)
		})
	}
}

func TestPolicyRequiresUpgradedNodes(t *testing.T) {
	const want = "requires every node to run Shoal protocol version 4"
	c := newManager(t)
	c.createNetwork("back")
	for label, value := range (labelSet{labels.AllowFrom: "none", labels.AllowMode: "watch"}) {
		c.expectPost(want, "/services/create", spec("web", withLabel(label, value)))
		c.expectPost(want, "/networks/create", overlay("front", labelSet{label: value}))
		c.expectPost(want, "/shoal/networks/back/update", addLabel(label, value))
	}
	c.expectPost(want, "/services/create", spec("web", withLabel(labels.AllowTo, "none")))
}

func TestPolicyRequiresBridgeFiltering(t *testing.T) {
	const want = "old-kernel (no module): use a kernel with CONFIG_NF_TABLES_BRIDGE"
	c, closed := newPolicyManager(t), withLabel(labels.AllowFrom, "none")
	c.reportMissing(api.MissingBridgeFilter, swarm.NodeStateDown)
	c.expectPost("", "/networks/create", overlay("back", labelSet{labels.AllowFrom: "none"}))
	c.create(spec("db", closed, attach("back")))
	c.reportMissing(api.MissingBridgeFilter, swarm.NodeStateReady)

	c.expectPost(want, "/services/create", spec("web", closed))
	c.expectPost(want, "/services/create", spec("web", withLabel(labels.AllowTo, "none")))
	c.expectPost(want, "/services/create", spec("web", attach("back")))
	c.expectPost(want, "/networks/create", overlay("front", labelSet{labels.AllowFrom: "none"}))
	c.expectPost(want, "/shoal/networks/back/update", addLabel(labels.AllowFrom, "api"))
	c.create(spec("web", withLabel(labels.AllowMode, "enforce")))

	c.expectUpdate("", "", spec("db", closed, attach("back"), meshPort))
	c.expectUpdate("", "", spec("db", attach("back")))
	c.expectUpdate(want, "&rollback=previous", spec("db"))
	c.expectPost("", "/shoal/networks/back/update", api.NetworkUpdate{RemoveLabels: []string{labels.AllowFrom}})
}

func TestPrefixRequiresClientAddresses(t *testing.T) {
	c, office := newPolicyManager(t), withLabel(labels.AllowFrom, "10.0.0.0/8")
	c.reportMissing(api.MissingClientAddrs, swarm.NodeStateReady)
	c.expectPost("a node cannot preserve them: old-kernel", "/services/create", spec("web", office, meshPort))
	c.create(spec("web", office, inHostMode))
	c.expectUpdate("", "", spec("web", withLabel(labels.AllowFrom, "api"), meshPort))
}

func TestRestrictedServiceCanStopPublishing(t *testing.T) {
	c, office := newPolicyManager(t), withLabel(labels.AllowFrom, "10.0.0.0/8:80")
	c.create(spec("web", office, meshPort))
	c.expectUpdate("matches no published port", "", spec("web", office, publish(swarm.PortConfig{TargetPort: 81})))
	c.expectUpdate("", "", spec("web", office, publish()))
	c.expectUpdate("matches no published port", "", spec("web", withLabel(labels.AllowFrom, "10.0.0.1")))
	c.expectUpdate("", "", spec("web", office, meshPort))
}

func TestStoredMisspellingBlocksNoUpdate(t *testing.T) {
	c, old := newPolicyManager(t), labelSet{"SHOAL.ALLOW.FROM": "none"}
	serviceID, networkID := c.create(spec("web")), c.createNetwork("back")
	s, n := c.store.View().Service(serviceID).Copy(), c.store.View().Network(networkID).Copy()
	s.Spec.Labels, s.Spec.TaskTemplate.ContainerSpec.Labels, n.Spec.Labels = old, old, old
	c.commit(api.Update(s), api.Update(n))
	c.expectUpdate("", "", spec("web", labelled(old), containerLabelled(old), meshPort))
	c.expectPost("", "/shoal/networks/back/update", addLabel(labels.AllowFrom, "none"))
}

func TestNetworkPolicyLabels(t *testing.T) {
	c := newPolicyManager(t)
	c.createNetwork("back")
	for _, tt := range []struct{ label, value, want string }{
		{labels.AllowFrom, "stack, 10.0.0.0/8", "cannot contain addresses"},
		{labels.AllowFrom, "*", "use any"},
		{labels.AllowFrom, "", "use none"},
		{labels.AllowTo, "none", "set the label on each service"},
		{labels.AllowMode, "off", "use enforce or watch"},
		{"SHOAL.ALLOW.FROM", "stack", labels.AllowFrom},
		{"shoal.allow.form", "stack", labels.AllowFrom},
		{labels.Sticky, "1m", labels.Sticky},
	} {
		c.expectPost(tt.want, "/networks/create", overlay("front", labelSet{tt.label: tt.value}))
		c.expectPost(tt.want, "/shoal/networks/back/update", addLabel(tt.label, tt.value))
	}
	policy := labelSet{labels.AllowFrom: "stack, proxy/*", labels.AllowMode: "watch"}
	for _, driver := range []string{"bridge", "macvlan", "ipvlan"} {
		c.expectPost("not to a "+driver+" network", "/networks/create", localNetwork(driver, policy))
	}
	c.expectPost("ingress network cannot have a policy", "/networks/create",
		network.CreateRequest{Name: "mesh", Driver: "overlay", Ingress: true, Labels: policy})
	c.expectPost("", "/networks/create", overlay("front", policy))
}

func TestUpdateNetwork(t *testing.T) {
	const path = "/shoal/networks/back/update"
	c, closed := newPolicyManager(t), addLabel(labels.AllowFrom, "none")
	c.expectPost("", "/networks/create", overlay("back", labelSet{"team": "a", labels.AllowMode: "watch"}))
	c.create(spec("agent", attach("host")))
	c.expectPost("ingress network cannot have a policy", "/shoal/networks/ingress/update", closed)
	c.expectPost("local to this node", "/shoal/networks/bridge/update", closed)
	c.expectPost("not found", "/shoal/networks/"+api.PredefinedNetworkID("host")+"/update", closed)
	c.expectPost("not found", "/shoal/networks/nowhere/update", closed)
	c.expectPost("cannot be changed", path, addLabel(api.LabelStack, "shop"))
	c.expectPost("cannot be changed", path, api.NetworkUpdate{RemoveLabels: []string{"team"}})
	c.expectPost("changes nothing", path, labelSet{"Labels": "x"})

	closed.RemoveLabels = []string{labels.AllowMode}
	c.expectPost("", path, closed)
	updated := c.store.View().NetworkByName("back")
	if !maps.Equal(updated.Spec.Labels, labelSet{"team": "a", labels.AllowFrom: "none"}) {
		t.Errorf("the labels are %v", updated.Spec.Labels)
	}
	c.expectPost("", path, closed)
	if c.store.View().NetworkByName("back").Version != updated.Version {
		t.Error("a repeated update wrote the network again")
	}
}

func TestDeployerControlsOnlyItsOwnPolicy(t *testing.T) {
	const foreign = "any of the user's stacks"
	c, anna, open := newPolicyManager(t), shopDeployer, addLabel(labels.AllowFrom, "any")
	anna.Networks = []string{"public"}
	in := func(stack string) labelSet { return labelSet{api.LabelStack: stack, labels.AllowFrom: "stack"} }
	c.expectPost("", "/networks/create", overlay("public", labelSet{labels.AllowFrom: "stack"}))
	c.expectPost("", "/networks/create", overlay("bank_net", in("bank")))
	c.expectAs(anna, "", "/networks/create", overlay("shop_net", in("shop")))
	c.expectAs(anna, "", "/shoal/networks/shop_net/update", open)
	c.expectAs(anna, foreign, "/shoal/networks/public/update", open)
	c.expectAs(anna, foreign, "/shoal/networks/bank_net/update", open)
	c.expectAs(anna, foreign, "/shoal/networks/bank_net/update", addLabel(labels.AllowFrom, "stack"))

	own := labelSet{api.LabelStack: "shop", labels.AllowFrom: "any", labels.AllowTo: "any", labels.AllowMode: "watch"}
	c.expectAs(anna, "", "/services/create", spec("shop_web", labelled(own), attach("public")))
	c.expectAs(anna, "outside the user's stacks", "/services/create", spec("shop_api", labelled(in("bank"))))
	c.expectAs(anna, "must start with shop_", "/services/create", spec("bank_api", labelled(in("shop"))))
	c.expectAs(anna, "must start with shop_", "/services/create", spec("api", labelled(in("shop"))))
	update := "/services/shop_web/update?version=" + version(c.store.View().ServiceByName("shop_web"))
	c.expectAs(anna, "outside the user's stacks", update, spec("shop_web", labelled(in("bank"))))
	c.expectAs(anna, "renaming", update, spec("bank_api", labelled(in("shop"))))

	moved := c.store.View().NetworkByName("shop_net").Copy()
	moved.Spec.Labels[api.LabelStack] = "bank"
	if err := anna.CheckOps(c.store.View(), []api.Op{api.Update(moved)}); api.KindOf(err) != api.Forbidden {
		t.Errorf("moving a network to another stack: %v", err)
	}
}

func TestCheckStackWithNetworkUpdate(t *testing.T) {
	c := newPolicyManager(t)
	c.expectPost("", "/networks/create", overlay("shop_net", labelSet{api.LabelStack: "shop"}))
	c.createNetwork("public")
	index := c.store.View().Index()
	for _, tt := range []struct{ name, value, want string }{
		{"shop_net", "stack", "{}"}, {"shop_net", "*", "use any"}, {"public", "any", "any of the user's stacks"},
	} {
		step := stackStep(t, api.KindNetwork, tt.name, addLabel(labels.AllowFrom, tt.value))
		got := c.as(shopDeployer, "POST", routes.StackCheck.Path(), strings.Replace(step, "{", `{"Update":true,`, 1))
		if !strings.Contains(got, tt.want) {
			t.Errorf("%s with %s: got %s, want %q", tt.name, tt.value, got, tt.want)
		}
	}
	if c.store.View().Index() != index {
		t.Error("the check changed the store")
	}
}

func TestOverviewReportsWatchMode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPolicyManager(t)
		c.createNetwork("back")
		c.create(spec("web", attach("back"), withLabel(labels.AllowMode, "watch")))
		c.create(spec("db", withLabel(labels.AllowTo, "none")))
		p := c.open(root)
		p.want("full=true nodes=1 services=2 tasks=0 problems=0 removed=0")
		for _, step := range [][3]string{
			{labels.AllowFrom, "none", "of web is"}, {labels.AllowMode, "watch", "of network back is"},
		} {
			c.expectPost("", "/shoal/networks/back/update", addLabel(step[0], step[1]))
			got := p.want("full=false nodes=0 services=0 tasks=0 problems=1 removed=0").Problems[0]
			if got.Severity != problem.Notice || !strings.Contains(got.Title, step[2]) {
				t.Errorf("got %+v", got)
			}
		}
		c.expectPost("", "/shoal/networks/back/update", api.NetworkUpdate{RemoveLabels: []string{labels.AllowFrom}})
		p.want("full=false nodes=0 services=0 tasks=0 problems=0 removed=2")
		p.close()
	})
}
