package dockerapi

import (
	"net/http"
	"slices"
	"time"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/internal/input"
)

// MountOwn adds the routes that Docker does not have: for users, and the overview. entrance returns the answer for
// a new user without its id, or says why no user could reach this manager.
func (a *API) MountOwn(rt *wire.Router, entrance func() (api.CreatedUser, error)) {
	a.mountOverview(rt)
	a.mountLocalVolumes(rt)
	a.mountHTTP(rt)
	a.mountNetworkUpdate(rt)
	a.mountAddresses(rt)
	a.mountNotify(rt)
	rt.Handle(routes.UserList, a.onManager(a.listUsers))
	rt.Handle(routes.UserRemove, a.onManager(a.removeUser))
	rt.Handle(routes.UserCreate, a.onManager(
		func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
			created, err := entrance()
			if err != nil {
				return err
			}
			if created.ID, err = a.createUser(r); err != nil {
				return err
			}
			return wire.WriteJSON(w, http.StatusOK, created)
		}))
	rt.Handle(routes.WhoAmI, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		return wire.WriteJSON(w, http.StatusOK, access.CallerOf(r.Context()).UserSpec)
	})
}

func (a *API) listUsers(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
	all := func(*api.User) bool { return true }
	users := listed(store.All[*api.User](a.store().View()), all, func(u *api.User) any { return u })
	return wire.WriteJSON(w, http.StatusOK, users)
}

func (a *API) createUser(r *http.Request) (id string, err error) {
	u := &api.User{ID: api.NewID()}
	if err := wire.ReadJSON(r, &u.Spec); err != nil {
		return "", err
	}
	input.Fields(&u.Spec)
	if err := access.CheckUser(&u.Spec, time.Now()); err != nil {
		return "", err
	}
	if len(u.Spec.Certificate) > 0 {
		if err := ca.CheckUserCertificate(u.Spec.Certificate); err != nil {
			return "", err
		}
	}
	return u.ID, a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		if userByName(v, u.Spec.Name) != nil {
			return nil, api.Errorf(api.Conflict, "user %s already exists: remove it first, or choose another name",
				u.Spec.Name)
		}
		if access.UserByCertificate(v, u.Spec.Certificate) != nil || access.UserByToken(v, u.Spec.TokenDigest) != nil {
			return nil, api.Errorf(api.Conflict,
				"another user already has this certificate or token: generate a new one")
		}
		return []api.Op{api.Create(u)}, nil
	})
}

func (a *API) removeUser(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	var u *api.User
	name := input.Trim(vars["name"])
	err := a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
		if u = userByName(v, name); u == nil {
			return nil, api.Errorf(api.NotFound, "user %s not found: list the users with netctl user ls", name)
		}
		return []api.Op{api.Delete(u)}, nil
	})
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, u)
}

// userByName returns nil if there is no such user. Unlike store.Find it takes no beginning of an id: a short name would
// be one.
func userByName(v *store.View, name string) *api.User {
	users := store.All[*api.User](v)
	if at := slices.IndexFunc(users, func(u *api.User) bool { return u.Spec.Name == name }); at >= 0 {
		return users[at]
	}
	return nil
}
