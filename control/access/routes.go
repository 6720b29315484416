package access

import (
	"cmp"
	"strings"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/control/store"
)

// CheckRoute returns an api.Forbidden error unless the caller's role may call the route.
func (c Caller) CheckRoute(route *routes.Route) error {
	switch {
	case c.Role == api.RoleAdmin, route.Access == routes.Public,
		c.Role == api.RoleReader && route.ReadOnly(), c.Role == api.RoleDeployer && route.Deployer != routes.Closed:
		return nil
	case c.Role == api.RoleProxy:
		return c.refusef("call %s: a proxy must send a user's token in the header %s", route, api.TokenHeader)
	case c.Role == api.RoleDeployer:
		return c.refusef("call %s: a deployer can only manage the services, tasks, networks, secrets and configs of "+
			"its stacks (%s): ask an admin", route, strings.Join(c.Stacks, ", "))
	}
	return c.refusef("call %s: the user has read-only access: ask an admin", route)
}

// Object returns the ID of the cluster object that a deployer names with ref on a route.
func (c Caller) Object(v *store.View, route *routes.Route, ref string) (id string, err error) {
	var o api.Object
	switch route.Deployer {
	case routes.OwnService:
		o, err = store.Find[*api.Service](v, ref)
	case routes.OwnTask:
		o, err = store.Find[*api.Task](v, ref)
	case routes.OwnSecret:
		o, err = store.Find[*api.Secret](v, ref)
	case routes.OwnConfig:
		o, err = store.Find[*api.Config](v, ref)
	case routes.OwnNetwork:
		if n := api.PredefinedNetwork(ref); n != nil { // the cluster has it only while a service uses it
			return ref, c.checkAttachment(n)
		}
		o, err = store.Find[*api.Network](v, ref)
	default:
		err = api.Errorf(api.Forbidden, "%s does not name an object of a stack", route)
	}
	if err != nil {
		return "", err
	}
	// docker service update --network-rm inspects the network, whose grant may have been revoked.
	if !c.Sees(v, api.KeyOf(o)) && (route != routes.NetworkInspect || !c.usesNetwork(v, o)) {
		return "", c.notOwn(o.ObjectKind(), ref)
	}
	return o.ObjectID(), nil
}

// CheckContainer returns an api.Forbidden error unless a deployer may call the route for the task's
// container. An admin may have given a task of the caller's stack more of its node: then the caller can only watch it.
func (c Caller) CheckContainer(v *store.View, route *routes.Route, t *api.Task, ref string) error {
	if !c.owns(v, t) {
		return c.notOwn("container", ref)
	}
	if route.ReadOnly() {
		return nil
	}
	s := v.Service(t.ServiceID)
	spec := s.Spec // the task may be of an earlier spec
	spec.TaskTemplate, spec.Labels = t.Spec, t.ServiceLabels
	// Host names and authentication follow the service's current labels.
	if err := cmp.Or(c.checkTemplate(v, &spec), c.checkCurrentLabels(v, s)); err != nil {
		return c.refusef("access container %s, which uses settings that require an admin (%w)", ref, err)
	}
	return nil
}

// checkCurrentLabels checks what a service's labels give to all of its tasks without replacing them.
func (c Caller) checkCurrentLabels(v *store.View, s *api.Service) error {
	if label := refusedLabel(s.Spec.Labels, labels.Service); label != "" {
		return c.needsAdmin("service "+s.Spec.Name, label)
	}
	return cmp.Or(c.CheckHTTP(v, &s.Spec), c.checkAuthName(v, s))
}
