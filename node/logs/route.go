package logs

import (
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/peer"
)

// pathLogs is the route on which managers ask nodes for the output of their tasks.
const pathLogs = "/shoal/logs"

// Mount adds the route for managers. listed reports whether a node is a manager by the managers' list.
func (n *Node) Mount(rt *wire.Router, listed func(nodeID string) bool) {
	route := routes.Internal(http.MethodGet, pathLogs)
	rt.Handle(route, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		manager, err := peer.Manager(r, listed)
		if err != nil {
			return err
		}
		o, err := ParseOptions(r)
		if err != nil {
			return err
		}
		sel := Selection{Service: r.URL.Query().Get("service"), Task: r.URL.Query().Get("task")}
		n.Logger.Info("sending task logs to a manager", "manager", manager, "service", sel.Service,
			"task", sel.Task)
		w.Header().Set("Content-Type", "application/json")
		return n.Send(r.Context(), sel, o, w, http.NewResponseController(w).Flush)
	})
}

// query is the form in which Mount's route takes its arguments.
func query(sel Selection, o Options) url.Values {
	q := url.Values{"service": {sel.Service}, "task": {sel.Task}, "tail": {strconv.Itoa(o.Tail)}}
	for name, set := range map[string]bool{"stdout": o.Stdout, "stderr": o.Stderr, "follow": o.Follow} {
		if set {
			q.Set(name, "1")
		}
	}
	for name, at := range map[string]time.Time{"since": o.Since, "until": o.Until} {
		if !at.IsZero() {
			q.Set(name, fmt.Sprintf("%d.%09d", at.Unix(), at.Nanosecond()))
		}
	}
	return q
}
