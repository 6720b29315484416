package dockerapi

import (
	"net/http"
	"net/netip"

	"shoal/control/alloc"
	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

// extendIngress adds a subnet to the ingress network, and responds with that subnet.
func (a *API) extendIngress(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	text := r.URL.Query().Get("subnet")
	subnet, err := netip.ParsePrefix(text)
	if text != "" && (err != nil || subnet != subnet.Masked()) {
		return api.Errorf(api.Invalid, "invalid subnet %.80q: use a network address and a prefix length, such as "+
			"10.200.0.0/20", text)
	}
	var added struct{ Subnet netip.Prefix }
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		ingress := v.IngressNetwork()
		if ingress == nil {
			return nil, api.Errorf(api.NotFound, "the swarm has no ingress network: create one with `docker network "+
				"create --driver overlay --ingress ingress`")
		}
		// The allocator of an older leader would not notice the new subnet.
		required := api.Requirement{Feature: "adding a subnet", Since: api.HTTPVersion, ManagersOnly: true, Early: true}
		if err := requireVersion(v, required); err != nil {
			return nil, err
		}
		next, err := alloc.AddSubnet(v, ingress, subnet)
		if err != nil {
			return nil, err
		}
		added.Subnet = next.IPAMOptions.Configs[len(next.IPAMOptions.Configs)-1].Subnet
		return []api.Op{api.Update(next)}, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, added)
}
