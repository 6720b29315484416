package dockerapi

import (
	"cmp"
	"hash/fnv"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/scheduler/constraint"
	"shoal/control/store"
	"shoal/internal/input"
)

// maxAddressConstraints limits the constraints of a floating address, which every node evaluates.
const maxAddressConstraints = 32

// mountAddresses adds the routes that change floating addresses. Each responds with the address. Package netview serves
// the list, because only the nodes know the current holder.
func (a *API) mountAddresses(rt *wire.Router) {
	handle := func(route *routes.Route, plan func(*http.Request, *store.View, *api.Address) (api.Op, error)) {
		rt.Handle(route, a.onManager(
			func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
				return a.changeAddress(w, r, func(v *store.View) (api.Op, error) {
					name := input.Trim(vars["name"])
					if address := v.AddressByName(name); address != nil {
						return plan(r, v, address)
					}
					return api.Op{}, api.Errorf(api.NotFound,
						"floating address %.80s not found: list the addresses with netctl address ls", name)
				})
			}))
	}
	handle(routes.AddressMove, moveAddress)
	handle(routes.AddressRemove, removeAddress)
	rt.Handle(routes.AddressCreate, a.onManager(a.createAddress))
}

func (a *API) changeAddress(w http.ResponseWriter, r *http.Request, plan func(*store.View) (api.Op, error)) error {
	var op api.Op
	err := a.change(r.Context(), func(v *store.View) (_ []api.Op, err error) {
		op, err = plan(v)
		return []api.Op{op}, err
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, op.Object)
}

func (a *API) createAddress(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	var spec api.AddressSpec
	if err := wire.ReadJSON(r, &spec); err != nil {
		return err
	}
	input.Fields(&spec)
	if err := normalizeAddressSpec(&spec); err != nil {
		return err
	}
	return a.changeAddress(w, r, func(v *store.View) (api.Op, error) {
		address := &api.Address{ID: api.NewID(), Spec: spec}
		address.Spec.VRID = cmp.Or(spec.VRID, freeVRID(v, spec.Addrs[0]))
		return api.Create(address), checkNewAddress(v, address)
	})
}

// normalizeAddressSpec validates a spec and sorts its addresses.
func normalizeAddressSpec(spec *api.AddressSpec) error {
	if _, err := netip.ParseAddr(spec.Name); err == nil || checkName(spec.Name) != nil {
		return api.Errorf(api.Invalid, "invalid name %.80q for a floating address: use up to %d letters, digits, - "+
			"and _, as in netctl address create web 192.168.1.80", spec.Name, maxName)
	}
	for i, addr := range spec.Addrs {
		if spec.Addrs[i] = addr.Unmap(); !addr.IsGlobalUnicast() || addr.Zone() != "" {
			return api.Errorf(api.Invalid, "%s cannot be a floating address: use an unused unicast address from the "+
				"subnet of the nodes", addr)
		}
	}
	slices.SortFunc(spec.Addrs, netip.Addr.Compare)
	if n := len(spec.Addrs); n == 0 || n > 2 || n == 2 && spec.Addrs[0].Is4() == spec.Addrs[1].Is4() {
		return api.Errorf(api.Invalid, "a floating address requires one IPv4 address, one IPv6 address, or one of "+
			"each: create another floating address for each further address")
	}
	if len(spec.Constraints) > maxAddressConstraints {
		return api.Errorf(api.Invalid, "a floating address can have at most %d constraints: use a node label",
			maxAddressConstraints)
	}
	for _, expression := range spec.Constraints {
		if err := api.LimitName.Check("the length of a constraint", int64(len(expression))); err != nil {
			return err
		}
		parsed, err := constraint.Parse([]string{expression})
		if err != nil {
			return api.Errorf(api.Invalid, "invalid constraint %q: %w", expression, err)
		}
		if err := parsed[0].Check(); err != nil {
			return err
		}
	}
	return nil
}

// freeVRID derives the VRID from the address, so that two clusters on one link rarely select the same. It starts above
// the low numbers that people give to their routers.
func freeVRID(v *store.View, addr netip.Addr) uint8 {
	const first, count = 128, 127
	hash := fnv.New32a()
	_, _ = hash.Write(addr.AsSlice()) // a hash never fails
	others, offset := store.All[*api.Address](v), hash.Sum32()%count
	for range count { // api.LimitAddresses leaves free IDs
		if !slices.ContainsFunc(others, func(o *api.Address) bool { return o.Spec.VRID == uint8(first+offset) }) {
			break
		}
		offset = (offset + 1) % count
	}
	return uint8(first + offset)
}

// checkNewAddress rejects the address of a node. The store rejects duplicates.
func checkNewAddress(v *store.View, address *api.Address) error {
	nodes := v.Nodes()
	for _, addr := range address.Spec.Addrs {
		for _, n := range nodes {
			if n.Status.Addr == addr.String() || n.DataPathAddr.Unmap() == addr {
				return api.Errorf(api.Conflict, "%s is the address of node %s: use an address that no machine has",
					addr, v.Hostname(n.ID))
			}
		}
		for _, n := range v.Networks() {
			if !api.IsLAN(&n.Network) {
				continue
			}
			if err := (addressCheck{v: v, s: &api.Service{}}).checkFree(n, addr); err != nil {
				return err
			}
		}
	}
	return nil
}

func moveAddress(r *http.Request, v *store.View, address *api.Address) (api.Op, error) {
	ref := r.URL.Query().Get("node")
	if ref == "" {
		return api.Op{}, api.Errorf(api.Invalid, "the parameter node is required")
	}
	node, err := store.Find[*api.Node](v, ref)
	if err != nil {
		return api.Op{}, err
	}
	status, reason := node.AddressStatus(address.ID), ""
	switch {
	case node.Status.State != swarm.NodeStateReady:
		reason = "the node is down"
	case status.State == api.AddressIneligible || status.State == api.AddressConflict:
		reason = cmp.Or(status.Reason, "the node is not eligible")
	default: // the node may have joined the election since its last report
		reason = status.Degraded
	}
	if reason != "" {
		return api.Op{}, api.Errorf(api.Conflict,
			"cannot move %s to %s: %s. List the candidates with netctl address ls",
			address.Spec.Name, v.Hostname(node.ID), reason)
	}
	next := *address
	next.Move = api.AddressMove{NodeID: node.ID, Since: time.Now()}
	return api.Update(&next), nil
}

func removeAddress(_ *http.Request, v *store.View, address *api.Address) (api.Op, error) {
	return api.Delete(address), checkAddressUnused(v, address)
}
