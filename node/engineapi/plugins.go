package engineapi

import (
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/plugins"
)

func (a *API) mountPlugins(rt *wire.Router) {
	rt.Handle(routes.PluginList, a.listPlugins)
	rt.Handle(routes.PluginPrivileges, a.pluginPrivileges)
	rt.Handle(routes.PluginPull, a.pullPlugin)
	rt.Handle(routes.PluginInspect, a.inspectPlugin)
	rt.Handle(routes.PluginEnable, a.enablePlugin)
	rt.Handle(routes.PluginDisable, a.disablePlugin)
	rt.Handle(routes.PluginSet, a.setPlugin)
	rt.Handle(routes.PluginUpgrade, a.upgradePlugin)
	rt.Handle(routes.PluginRemove, a.removePlugin)
}

func (a *API) listPlugins(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "capability", "enabled")
	if err != nil {
		return err
	}
	enabled, byState, err := filters.Bool("enabled")
	if err != nil {
		return err
	}
	capability := filters.Expressions("capability")
	out := []plugin.Plugin{}
	for _, p := range a.cfg.Plugins.List() {
		if (!byState || p.Enabled == enabled) && (!filters.Has("capability") ||
			slices.ContainsFunc(p.Config.Interface.Types, func(t plugin.CapabilityID) bool {
				return capability(t.Capability)
			})) {
			out = append(out, p)
		}
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

func (a *API) inspectPlugin(w http.ResponseWriter, _ *http.Request, vars map[string]string) error {
	found, err := a.cfg.Plugins.Get(vars["name"])
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, found)
}

func (a *API) pluginPrivileges(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	needed, err := a.cfg.Plugins.Privileges(r.Context(), r.URL.Query().Get("remote"), r.Header.Get("X-Registry-Auth"))
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, needed)
}

// pluginRequest reads which plugin a client wants, and the privileges to which its user has agreed.
func pluginRequest(r *http.Request) (q plugins.Request, err error) {
	q = plugins.Request{Remote: r.URL.Query().Get("remote"), Auth: r.Header.Get("X-Registry-Auth")}
	return q, wire.ReadJSON(r, &q.Granted)
}

func (a *API) pullPlugin(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	q, err := pluginRequest(r)
	if err != nil {
		return err
	}
	name, err := pluginName(r.URL.Query().Get("name"), q.Remote)
	if err != nil {
		return err
	}
	w.Header().Set("Docker-Plugin-Name", name) // clients go on with it
	stream := &progress{w: w}
	return stream.end(a.cfg.Plugins.Install(r.Context(), name, q, stream))
}

// pluginName returns the name that a plugin gets on the node: the one that the user wants, or else that of the
// registry.
func pluginName(desired, remote string) (string, error) {
	if desired == "" {
		desired = withoutDigest(remote)
	}
	named, err := reference.ParseNormalizedNamed(desired)
	if err != nil {
		return "", api.Errorf(api.Invalid, "%w: %q", err, desired)
	}
	if _, pinned := named.(reference.Digested); pinned {
		return "", api.Errorf(api.Invalid, "cannot use digest in plugin tag")
	}
	return reference.FamiliarString(reference.TagNameOnly(named)), nil
}

func (a *API) upgradePlugin(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	q, err := pluginRequest(r)
	if err != nil {
		return err
	}
	stream := &progress{w: w}
	return stream.end(a.cfg.Plugins.Upgrade(r.Context(), vars["name"], q, stream))
}

func (a *API) enablePlugin(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	seconds := 0
	if text := r.URL.Query().Get("timeout"); text != "" {
		var err error
		if seconds, err = strconv.Atoi(text); err != nil || seconds < 0 {
			return api.Errorf(api.Invalid, "invalid timeout %q: use a number of seconds", text)
		}
	}
	return done(w, a.cfg.Plugins.Enable(r.Context(), vars["name"], time.Duration(seconds)*time.Second))
}

func (a *API) disablePlugin(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	return done(w, a.cfg.Plugins.Disable(r.Context(), vars["name"], wire.Bool(r, "force")))
}

func (a *API) setPlugin(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var settings []string
	if err := wire.ReadJSON(r, &settings); err != nil {
		return err
	}
	if err := a.cfg.Plugins.Set(r.Context(), vars["name"], settings); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

func (a *API) removePlugin(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	return done(w, a.cfg.Plugins.Remove(r.Context(), vars["name"], wire.Bool(r, "force")))
}

// done answers a request that has no result.
func done(w http.ResponseWriter, err error) error {
	if err != nil {
		return err
	}
	w.WriteHeader(http.StatusOK)
	return nil
}
