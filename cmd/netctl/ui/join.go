package ui

import (
	"fmt"
	"net/http"

	"shoal/control/api/routes"
)

type joinResponse struct{ Command string }

// joinCommand returns the command that adds a node with one role. It names netctl, because docker may be missing on
// the new machine or connect to dockerd. The daemon allows GET /swarm only for admins.
func joinCommand(r *http.Request, d daemon) (any, error) {
	role := r.PathValue("role")
	if role != "worker" && role != "manager" {
		return nil, refusef(http.StatusBadRequest, "invalid role %q: use worker or manager", role)
	}
	var cluster struct {
		JoinTokens struct{ Worker, Manager string }
	}
	if err := d.get(r.Context(), routes.SwarmInspect, nil, &cluster); err != nil {
		return nil, err
	}
	var info hostInfo
	if err := d.get(r.Context(), routes.Info, nil, &info); err != nil {
		return nil, err
	}
	var node struct{ ManagerStatus *struct{ Addr string } }
	if err := d.get(r.Context(), routes.NodeInspect, nil, &node, info.Swarm.NodeID); err != nil {
		return nil, err
	}
	if node.ManagerStatus == nil {
		return nil, refusef(http.StatusServiceUnavailable, "this node is not a manager: connect netctl ui to a manager")
	}
	token := cluster.JoinTokens.Worker
	if role == "manager" {
		token = cluster.JoinTokens.Manager
	}
	return joinResponse{fmt.Sprintf("netctl swarm join --token %s %s", token, node.ManagerStatus.Addr)}, nil
}
