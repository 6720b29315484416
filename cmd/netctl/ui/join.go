package ui

import (
	"fmt"
	"net/http"
)

// joinCommand returns the command that adds a node with one role. It names netctl, because docker may be missing on
// the new machine or connect to dockerd. The daemon allows GET /swarm only for admins.
func joinCommand(r *http.Request, d daemon) (any, error) {
	role := r.PathValue("role")
	if role != "worker" && role != "manager" {
		return nil, refusef(http.StatusBadRequest, "invalid role %q: use worker or manager", role)
	}
	get := func(path string, out any) error {
		return d.call(request(r.Context(), http.MethodGet, path, nil, nil), out)
	}
	var cluster struct {
		JoinTokens struct{ Worker, Manager string }
	}
	if err := get("/swarm", &cluster); err != nil {
		return nil, err
	}
	var info hostInfo
	if err := get("/info", &info); err != nil {
		return nil, err
	}
	var node struct{ ManagerStatus *struct{ Addr string } }
	if err := get("/nodes/"+info.Swarm.NodeID, &node); err != nil {
		return nil, err
	}
	if node.ManagerStatus == nil {
		return nil, refusef(http.StatusServiceUnavailable, "this node is not a manager: connect netctl ui to a manager")
	}
	token := cluster.JoinTokens.Worker
	if role == "manager" {
		token = cluster.JoinTokens.Manager
	}
	return struct{ Command string }{fmt.Sprintf("netctl swarm join --token %s %s", token, node.ManagerStatus.Addr)}, nil
}
