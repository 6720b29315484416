package dockerapi

import (
	"net/http"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
)

// resource says how to answer on the routes that all kinds of object have: the list, and inspecting and removing one
// object.
type resource[T api.Object] struct {
	// removeRoute is nil if remove is nil.
	listRoute, inspectRoute, removeRoute *routes.Route
	// filters are the names of the filters that the list takes.
	filters []string
	// list returns the objects that the filters select, in the form in which Docker lists them.
	list func(v *store.View, r *http.Request, f wire.Filters) ([]any, error)
	// inspect returns one object in the form in which Docker shows it.
	inspect func(v *store.View, r *http.Request, o T) (any, error)
	// remove returns the operations that remove an object, or an error that says why it stays. nil if users cannot
	// remove objects of the kind.
	remove func(v *store.View, r *http.Request, o T) ([]api.Op, error)
	// find returns the object that a user means by ref. nil stands for store.Find.
	find func(v *store.View, ref string) (T, error)
}

// mount adds the routes.
func (s resource[T]) mount(a *API, rt *wire.Router) {
	if s.find == nil {
		s.find = store.Find[T]
	}
	rt.Handle(s.listRoute, a.onManager(func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		f, err := wire.ParseFilters(r, s.filters...)
		if err != nil {
			return err
		}
		v := a.store().View()
		out, err := s.list(v, r, f)
		if err != nil {
			return err
		}
		return wire.WriteJSON(w, http.StatusOK, visible[T](r, v, out))
	}))
	rt.Handle(s.inspectRoute, a.onManager(func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		v := a.store().View()
		o, err := s.find(v, vars["id"])
		if err != nil {
			return err
		}
		out, err := s.inspect(v, r, o)
		if err != nil {
			return err
		}
		return wire.WriteJSON(w, http.StatusOK, out)
	}))
	if s.remove == nil {
		return
	}
	rt.Handle(s.removeRoute, a.onManager(func(_ http.ResponseWriter, r *http.Request, vars map[string]string) error {
		return a.change(r.Context(), func(v *store.View) ([]api.Op, error) {
			o, err := s.find(v, vars["id"])
			if err != nil {
				return nil, err
			}
			return s.remove(v, r, o)
		})
	}))
}

// listed returns those objects that fit, each in the form that show gives it. It sorts them by name if names are
// unique, else it keeps their order.
func listed[T api.Object](objects []T, fits func(T) bool, show func(T) any) []any {
	objects = slices.DeleteFunc(objects, func(o T) bool { return !fits(o) })
	var none T
	if !none.ObjectKind().Info().SharedNames {
		slices.SortStableFunc(objects, func(a, b T) int { return strings.Compare(a.ObjectName(), b.ObjectName()) })
	}
	out := make([]any, len(objects))
	for i, o := range objects {
		out[i] = show(o)
	}
	return out
}
