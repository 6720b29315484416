package apiauth

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"

	"github.com/moby/moby/api/types/container"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/remote"
)

// confine refuses a deployer's request for what is outside its stacks. The request that it returns names the object by
// its whole id, so that no handler can take the name for another object than the one that was checked.
func (g *Handler) confine(
	w http.ResponseWriter, r *http.Request, s session, m wire.Match,
) (http.ResponseWriter, *http.Request, error) {
	if m.Route.Deployer == routes.Open {
		return w, r, nil
	}
	user := s.users[len(s.users)-1].ID
	id, err := g.resolve(s, user, m)
	if err != nil {
		return w, r, err
	}
	r = r.Clone(r.Context())
	r.URL.Path, r.URL.RawPath = m.Path(id), ""
	if m.Route != routes.ExecCreate {
		return w, r, nil
	}
	return &execWriter{ResponseWriter: w, created: func(id string) { g.execs.Add(id, user) }}, r, checkExec(r, s.Caller)
}

// resolve returns the id of what the request names, if that is the user's own.
func (g *Handler) resolve(s session, user string, m wire.Match) (id string, err error) {
	v, ref := s.state.View(), m.Vars["id"]
	switch m.Route.Deployer {
	case routes.OwnContainer:
		t, id, err := remote.Locate(v, ref)
		if err != nil {
			return "", err
		}
		return id, s.CheckContainer(v, m.Route, t, ref)
	case routes.OwnExec:
		if g.execs.Get(ref) != user {
			return "", api.Errorf(api.NotFound, "No such exec instance of user %s: %s", s.Name, ref)
		}
		return ref, nil
	}
	return s.Object(v, m.Route, ref)
}

// checkExec checks the body of a request for an exec instance. It replaces the body by what it has checked, since the
// container's node may have another version and know more fields.
func checkExec(r *http.Request, c access.Caller) error {
	var req container.ExecCreateRequest
	if err := wire.ReadJSON(r, &req); err != nil {
		return err
	}
	if err := c.CheckExec(&req); err != nil {
		return err
	}
	raw, err := json.Marshal(req)
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(raw)), int64(len(raw)), nil
	r.Header.Set("Content-Type", "application/json")
	return err
}

// createdMax bounds what an execWriter keeps of an answer, in bytes.
const createdMax = 1 << 10

// execWriter reports the id of a new exec instance before the client has it.
type execWriter struct {
	http.ResponseWriter
	created func(id string)
	body    []byte
}

// Write implements io.Writer.
func (w *execWriter) Write(p []byte) (int, error) {
	if len(w.body)+len(p) <= createdMax {
		w.body = append(w.body, p...)
		var made container.ExecCreateResponse
		if json.Unmarshal(w.body, &made) == nil && made.ID != "" {
			w.created(made.ID)
		}
	}
	return w.ResponseWriter.Write(p)
}

// Unwrap lets http.ResponseController reach Flush.
func (w *execWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
