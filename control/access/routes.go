package access

import (
	"net/url"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/store"
)

// Scope says what a deployer may name on a route.
type Scope int

// The scopes.
const (
	// Closed routes are not for deployers.
	Closed Scope = iota
	// Open routes name no object, or a node. Lists show what Caller.Sees, and changes must pass Caller.CheckOps.
	Open
	// OwnObject routes name an object of the cluster, see Caller.Object.
	OwnObject
	// OwnContainer routes name a container, see Caller.CheckContainer.
	OwnContainer
	// OwnExec routes name an exec instance, which the caller must have created.
	OwnExec
)

// Rule says who may call a route. Admins may call all.
type Rule struct {
	// Reads is set if the route changes nothing, runs nothing, and shows neither keys nor the files of containers.
	// Readers may call it.
	Reads    bool
	Deployer Scope
}

// CreateExec is the route that makes an exec instance.
const CreateExec = "POST /containers/{id}/exec"

// serviceUsage is the route for the last hour of a service.
const serviceUsage = "GET /shoal/usage/{id}"

// networkUpdate is the route that changes the labels of a network.
const networkUpdate = "POST /shoal/networks/{id}/update"

// everybody lists the routes that every role may call.
var everybody = []string{"GET /_ping", "HEAD /_ping", "GET /version", "GET /shoal/whoami"}

// routes classes every route of the API, in the form of wire.Router.Routes. A test in node/daemon fails for a route
// that is missing.
var routes = map[Rule][]string{
	{true, Open}: append([]string{
		"GET /info", "GET /nodes", "GET /nodes/{id}", "GET /services", "GET /tasks", "GET /networks", "GET /secrets",
		"GET /configs", "GET /events", "GET /shoal/overview", "GET /shoal/http", "GET /shoal/http/ca",
		"GET /shoal/allow/rules", "GET /shoal/allow/refused", "GET /shoal/allow/suggest", "GET /shoal/addresses",
	}, everybody...),
	{true, OwnObject}: {
		"GET /services/{id}", "GET /services/{id}/logs", "GET /tasks/{id}", "GET /tasks/{id}/logs",
		"GET /networks/{id}", "GET /secrets/{id}", "GET /configs/{id}", serviceUsage,
	},
	{true, OwnContainer}: {
		"GET /containers/{id}/json", "GET /containers/{id}/logs", "GET /containers/{id}/stats",
		"GET /containers/{id}/top",
	},
	{true, Closed}: {
		"GET /metrics", "GET /system/df", "GET /containers/json", "GET /images/json",
		"GET /images/{name...}/json", "GET /images/{name...}/history", "GET /volumes", "GET /volumes/{name...}",
		"GET /shoal/datapath", "GET /shoal/dns", "GET /shoal/drift", "GET /shoal/endpoints", "GET /shoal/gossip",
		"GET /shoal/healed", "GET /shoal/lb", "GET /shoal/overlay", "GET /shoal/part", "GET /shoal/tasks",
		"GET /shoal/talks", "GET /shoal/top", "GET /shoal/trace", "GET /shoal/tunnels", "GET /shoal/usage",
		"GET /shoal/volumes", "GET /shoal/volumes/moves/{id}", "GET /shoal/http/settings", "GET /shoal/allow/log",
		"GET /shoal/elections", "GET /shoal/http/revocations",
		"GET /shoal/nodes/{node}/containers/json", "GET /shoal/nodes/{node}/containers/{id}/json",
		"GET /shoal/nodes/{node}/containers/{id}/logs",
		"GET /shoal/nodes/{node}/images/json", "GET /shoal/nodes/{node}/system/df", "GET /shoal/nodes/{node}/networks",
		"GET /shoal/nodes/{node}/volumes", "GET /shoal/volumes/moves",
	},
	{false, Open}: {
		"POST /services/create", "POST /networks/create", "POST /secrets/create", "POST /configs/create",
		"GET /distribution/{name...}/json", "POST /auth", // both make the node call a registry
		"POST " + api.StackCheckPath,
	},
	{false, OwnObject}: {
		"POST /services/{id}/update", "DELETE /services/{id}", "DELETE /networks/{id}", networkUpdate,
		"POST /secrets/{id}/update", "DELETE /secrets/{id}", "POST /configs/{id}/update", "DELETE /configs/{id}",
	},
	{false, OwnContainer}: {
		CreateExec, "POST /containers/{id}/attach", "GET /containers/{id}/attach/ws", "POST /containers/{id}/resize",
		"HEAD /containers/{id}/archive", "GET /containers/{id}/archive", "PUT /containers/{id}/archive",
		"GET /containers/{id}/changes", "GET /containers/{id}/export", "POST /containers/{id}/wait",
		"POST /containers/{id}/kill", "POST /containers/{id}/stop", "POST /containers/{id}/restart",
		"POST /containers/{id}/forward",
	},
	{false, OwnExec}: {"POST /exec/{id}/start", "POST /exec/{id}/resize", "GET /exec/{id}/json"},
	{false, Closed}: {
		"GET /swarm", // it has the join tokens
		"GET /swarm/unlockkey", "POST /swarm/init", "POST /swarm/join", "POST /swarm/leave", "POST /swarm/unlock",
		"POST /swarm/update", "POST /nodes/{id}/update", "DELETE /nodes/{id}",
		"GET /shoal/snapshot", "POST /shoal/snapshot", "POST /shoal/rotate", "GET /shoal/watch",
		"GET /shoal/users", "POST /shoal/users", "DELETE /shoal/users/{name}", "POST /shoal/services/check",
		"GET /shoal/volumes/export", "POST /shoal/volumes/import", "POST /shoal/volumes/release",
		"POST /shoal/volumes/import/stripped", "POST /shoal/volumes/moves", "DELETE /shoal/volumes/moves/{id}",
		"POST /shoal/http/settings", "POST /shoal/http/renew", "POST /shoal/ingress/subnets",
		"POST /shoal/http/revoke", "POST /shoal/http/rotate-key", "POST /shoal/http/rotate-ca",
		"POST /shoal/addresses", "POST /shoal/addresses/{name}/move", "DELETE /shoal/addresses/{name}",
		"POST /shoal/nodes/{node}/containers/{id}/start", "POST /shoal/nodes/{node}/containers/{id}/stop",
		"POST /shoal/nodes/{node}/containers/{id}/restart", "POST /shoal/nodes/{node}/containers/{id}/exec",
		"DELETE /shoal/nodes/{node}/containers/{id}",
		"DELETE /shoal/nodes/{node}/images/{name...}", "DELETE /shoal/nodes/{node}/volumes/{name...}",
		"DELETE /shoal/nodes/{node}/networks/{id}",
		"GET /debug/pprof/profile", "GET /debug/pprof/trace", "GET /debug/pprof/{name}",
		"POST /containers/create", "POST /containers/prune", "DELETE /containers/{id}", "POST /containers/{id}/start",
		"POST /containers/{id}/pause", "POST /containers/{id}/unpause", "POST /containers/{id}/rename",
		"POST /containers/{id}/update", "POST /commit",
		"GET /containers/{id}/checkpoints", "POST /containers/{id}/checkpoints",
		"DELETE /containers/{id}/checkpoints/{name}", "DELETE /containers/{id}/{link}",
		"POST /networks/prune", "POST /networks/{id}/connect", "POST /networks/{id}/disconnect",
		"POST /volumes/create", "POST /volumes/prune", "PUT /volumes/{name...}", "DELETE /volumes/{name...}",
		"GET /images/get", "GET /images/{name...}/get", "GET /images/search", "GET /images/{name...}/attestations",
		"POST /images/create", "POST /images/load", "POST /images/prune", "POST /images/{name...}/push",
		"POST /images/{name...}/tag", "DELETE /images/{name...}",
		"POST /build", "POST /build/cancel", "POST /build/prune", "POST /session", "POST /grpc",
		"GET /plugins", "GET /plugins/{name...}/json", // their settings have the passwords of storage servers
		"GET /plugins/privileges", "POST /plugins/pull", "POST /plugins/create", "DELETE /plugins/{name...}",
		"POST /plugins/{name...}/disable", "POST /plugins/{name...}/enable", "POST /plugins/{name...}/push",
		"POST /plugins/{name...}/set", "POST /plugins/{name...}/upgrade",
	},
}

// acting has the parameter with which a view sends packets, and so does more than read.
var acting = map[string]string{"GET /shoal/trace": "live", "GET /shoal/datapath": "test"}

// Routes returns all routes that have a rule.
func Routes() (all []string) {
	for _, list := range routes {
		all = append(all, list...)
	}
	return all
}

// RuleOf returns the rule for a request. A route that has none is for admins.
func RuleOf(route string, query url.Values) Rule {
	if parameter, has := acting[route]; has && query.Has(parameter) {
		return Rule{}
	}
	for rule, list := range routes {
		if slices.Contains(list, route) {
			return rule
		}
	}
	return Rule{}
}

// CheckRoute returns an api.Forbidden error unless the caller's role may call the route, which has the rule.
func (c Caller) CheckRoute(route string, rule Rule) error {
	switch {
	case c.Role == api.RoleAdmin, slices.Contains(everybody, route),
		c.Role == api.RoleReader && rule.Reads, c.Role == api.RoleDeployer && rule.Deployer != Closed:
		return nil
	case c.Role == api.RoleProxy:
		return c.refusef("call %s: a proxy must send a user's token in the header %s", route, api.TokenHeader)
	case c.Role == api.RoleDeployer:
		return c.refusef("call %s: a deployer can only manage the services, tasks, networks, secrets and configs of "+
			"its stacks (%s): ask an admin", route, strings.Join(c.Stacks, ", "))
	}
	return c.refusef("call %s: the user has read-only access: ask an admin", route)
}

// Object returns the id of the object that a deployer means by ref on a route of the scope OwnObject.
func (c Caller) Object(v *store.View, route, ref string) (id string, err error) {
	var o api.Object
	kind := strings.Split(route, "/")[1]
	switch route {
	case serviceUsage:
		kind = "services"
	case networkUpdate:
		kind = "networks"
	}
	switch kind {
	case "services":
		o, err = store.Find[*api.Service](v, ref)
	case "tasks":
		o, err = store.Find[*api.Task](v, ref)
	case "secrets":
		o, err = store.Find[*api.Secret](v, ref)
	case "configs":
		o, err = store.Find[*api.Config](v, ref)
	case "networks":
		if n := api.PredefinedNetwork(ref); n != nil { // the cluster has it only while a service uses it
			return ref, c.checkAttachment(n)
		}
		o, err = store.Find[*api.Network](v, ref)
	default:
		err = c.CheckRoute(route, Rule{})
	}
	if err != nil {
		return "", err
	}
	if !c.Sees(v, api.KeyOf(o)) {
		return "", c.notOwn(o.ObjectKind(), ref)
	}
	return o.ObjectID(), nil
}

// CheckContainer returns an api.Forbidden error unless a deployer may call a route with the rule for the task's
// container. An admin may have given a task of the caller's stack more of its node: then the caller can only watch it.
func (c Caller) CheckContainer(v *store.View, rule Rule, t *api.Task, ref string) error {
	if !c.owns(v, t) {
		return c.notOwn("container", ref)
	}
	if rule.Reads {
		return nil
	}
	spec := v.Service(t.ServiceID).Spec // the task may be of an earlier spec
	spec.TaskTemplate, spec.Labels = t.Spec, t.ServiceLabels
	if err := c.checkTemplate(v, &spec); err != nil {
		return c.refusef("access container %s, which uses settings that require an admin (%w)", ref, err)
	}
	return nil
}
