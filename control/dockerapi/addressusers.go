package dockerapi

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/validate"
	"shoal/control/store"
)

// The API checks references to floating addresses, and the store does not. In an older log, @NAME is an interface name.

// addressUsersShown limits the services that an error names.
const addressUsersShown = 5

// checkAddressUnused rejects the removal of a floating address that is a gateway, or at which ports are published.
func checkAddressUnused(v *store.View, address *api.Address) error {
	name := address.Spec.Name
	var users []string
	for _, s := range v.Services() {
		if labels.GatewayOf(s.Spec.Labels) == (labels.Gateway{Name: name, Floating: true}) {
			return api.Errorf(api.Conflict, "floating address %s is in use by service %s: change its label %s, or "+
				"remove the service", name, s.Spec.Name, labels.Outbound)
		}
		if settingsOf(s.Spec.Labels).PublishesAt(name, address.Spec.Addrs) {
			users = append(users, s.Spec.Name)
		}
	}
	slices.Sort(users)
	if len(users) > addressUsersShown {
		users = append(users[:addressUsersShown], "...")
	}
	if len(users) > 0 {
		return api.Errorf(api.Conflict, "floating address %s is in use by service %s: remove it from the label %s, or "+
			"remove the service", name, strings.Join(users, ", "), labels.Publish)
	}
	if c := v.Cluster(); c != nil && settingsOf(proxyLabels(c.HTTP)).PublishesAt(name, address.Spec.Addrs) {
		return api.Errorf(api.Conflict, "floating address %s is in use by the HTTP proxy: select other addresses with "+
			"`netctl http setup --addr`", name)
	}
	return nil
}

// settingsOf ignores invalid labels, which other rules reject.
func settingsOf(set map[string]string) labels.Settings {
	settings, _ := labels.Parse(set)
	return settings
}

// proxyLabels returns the labels of a service that is published at the same addresses as the HTTP proxy.
func proxyLabels(s api.HTTPSettings) map[string]string {
	if s.Addrs == "" {
		return nil
	}
	return map[string]string{labels.Publish: s.Addrs}
}

func checkAddressExists(v *store.View, name string) error {
	if address := v.AddressByName(name); address != nil && address.Spec.Name == name {
		return nil
	}
	return api.Errorf(api.Invalid, "floating address %.80s not found: list the addresses with `netctl address ls`, or "+
		"create it with `netctl address create %.80s IP`", name, name)
}

// floatingAddressRules rejects labels that name an unknown floating address.
func floatingAddressRules(r *validate.Violations, v *store.View, spec *swarm.ServiceSpec) {
	for _, name := range settingsOf(spec.Labels).FloatingNames() {
		if err := checkAddressExists(v, name); err != nil {
			r.Add("floating address", name, api.Errorf(api.Invalid, "label %s: %w", labels.Publish, err))
		}
	}
}
