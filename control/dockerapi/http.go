package dockerapi

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"time"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/routes"
	"shoal/control/certs"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

// handleJSON registers a handler that requires the cluster object, and sends its result as JSON.
func (a *API) handleJSON(rt *wire.Router, route *routes.Route, h func(*http.Request, *store.View) (any, error)) {
	rt.Handle(route, a.onManager(func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		v := a.store().View()
		if v.Cluster() == nil {
			return api.Errorf(api.Unavailable, textStarting)
		}
		out, err := h(r, v)
		if err != nil {
			return err
		}
		return wire.WriteJSON(w, http.StatusOK, out)
	}))
}

func (a *API) mountHTTP(rt *wire.Router) {
	handle := func(route *routes.Route, h func(*http.Request, *store.View) (any, error)) { a.handleJSON(rt, route, h) }
	handle(routes.HTTPList, listHTTPRoutes)
	handle(routes.HTTPCA, showInternalCA)
	handle(routes.HTTPSettings, func(_ *http.Request, v *store.View) (any, error) {
		return v.Cluster().HTTP.WithoutKeys(), nil
	})
	handle(routes.HTTPSetup, a.setUpHTTP)
	handle(routes.HTTPRenew, a.renewCertificate)
	handle(routes.HTTPRevocations, listRevocations)
	handle(routes.HTTPRevoke, a.revokeCertificates)
	handle(routes.HTTPRotateKey, a.rotateAccountKey)
	handle(routes.HTTPRotateCA, a.rotateInternalCA)
	rt.Handle(routes.IngressExtend, a.onManager(a.extendIngress))
}

// listHTTPRoutes lists the routes of the services that the caller may see.
func listHTTPRoutes(r *http.Request, v *store.View) (any, error) {
	caller := access.CallerOf(r.Context())
	sites, routes := api.SitesOf(v.HTTPServices()), []api.HTTPRoute{}
	for _, name := range slices.Sorted(maps.Keys(sites)) {
		site := sites[name]
		cert := cmp.Or(v.Certificate(name), &api.Certificate{})
		if site.TLS == labels.TLSOff {
			cert = &api.Certificate{}
		}
		for _, targets := range site.ByPath() {
			var total uint32
			for _, t := range targets {
				total += t.Share
			}
			for _, t := range targets {
				if !caller.Sees(v, api.KeyOf(t.Service)) {
					continue
				}
				status := serviceStatus(v, t.Service)
				routes = append(routes, api.HTTPRoute{
					Host: name, Path: t.Path, Service: t.Service.Spec.Name, Port: t.Port, RedirectTo: site.RedirectTo,
					Percent: 100 * float64(t.Share) / float64(max(total, 1)), ReadyTasks: status.RunningTasks,
					DesiredTasks: status.DesiredTasks, TLS: site.TLS, NotAfter: cert.NotAfter, Error: cert.Error,
					Renewing: cert.RenewNow, Warning: cmp.Or(cert.Warning, cert.RevocationError(), cert.RecordError()),
					SharedFrom: cert.SharedFrom, Auth: t.Settings.Auth.Method(),
				})
			}
		}
	}
	return routes, nil
}

// showInternalCA returns the root, followed by the next root during a rotation.
func showInternalCA(_ *http.Request, v *store.View) (any, error) {
	settings := v.Cluster().HTTP
	if len(settings.InternalCA.Chain) == 0 {
		return nil, certs.ErrNoInternalCA
	}
	return struct{ Certificate string }{string(settings.InternalCA.Chain) + string(settings.NextInternalCA.Chain)}, nil
}

func (a *API) renewCertificate(r *http.Request, _ *store.View) (any, error) {
	name, err := labels.ParseHostPattern(r.URL.Query().Get("name"))
	if err != nil {
		return nil, api.Errorf(api.Invalid, "%w", err)
	}
	var renewed struct{ Host string } // a wildcard, if the name shares its certificate
	err = a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		next, err := certs.RequestRenewal(time.Now(), v, name)
		if err != nil {
			return nil, err
		}
		renewed.Host = next.Name
		return []api.Op{api.Update(next)}, nil
	})
	return renewed, err
}
