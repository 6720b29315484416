package remote

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strings"

	"shoal/control/api"
	"shoal/control/store"
)

// taskByID returns the service's task whose own id, or the beginning of it, a user gives to name its container, nil if
// ref is the container's id or a name.
//
// For Docker, such an id names no container, so docker inspect finds the task. Here docker exec, logs and attach take
// it too, and ask for the container first, with the same request as docker inspect. So the answer has the fields of
// both.
func taskByID(v *store.View, ref string) *api.Task {
	t, err := locate(v, ref)
	if err != nil || t.Standalone() || !strings.HasPrefix(t.ID, ref) || strings.HasPrefix(containerID(t), ref) {
		return nil
	}
	return t
}

// withTask adds the fields of a container's task to what inspect answers. task is the request for the task. If there is
// no answer, maybe because the node is down, the status is 404: then docker inspect goes on to the task alone.
func (f *Forwarder) withTask(w http.ResponseWriter, task *http.Request, inspect func(http.ResponseWriter)) {
	container, shown := &answer{header: w.Header()}, &answer{header: http.Header{}}
	inspect(container)
	code, out := container.code, container.body.Bytes()
	if code != http.StatusOK {
		code = http.StatusNotFound
	} else if f.API.ServeHTTP(shown, task); shown.code == http.StatusOK {
		out = merge(shown.body.Bytes(), out)
	}
	w.Header().Del("Content-Length")
	w.WriteHeader(code)
	_, _ = w.Write(out) // fails if the client has gone
}

// merge returns a JSON object with the fields of two. Those of the second come last, since many programs take ID and Id
// for the same field, and the later one wins. If one of them is no object, merge returns the second.
func merge(first, second []byte) []byte {
	first, second = bytes.TrimSpace(first), bytes.TrimSpace(second)
	if !json.Valid(first) || !json.Valid(second) || len(first) <= len("{}") || first[0] != '{' || second[0] != '{' {
		return second
	}
	out := append([]byte{}, first[:len(first)-1]...)
	return append(append(append(out, ','), second[1:]...), '\n')
}

// answer keeps what a handler writes.
type answer struct {
	header http.Header
	code   int
	body   bytes.Buffer
}

func (a *answer) Header() http.Header { return a.header }

func (a *answer) WriteHeader(code int) {
	if a.code == 0 {
		a.code = code
	}
}

func (a *answer) Write(p []byte) (int, error) {
	a.WriteHeader(http.StatusOK)
	return a.body.Write(p)
}
