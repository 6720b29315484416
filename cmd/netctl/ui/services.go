package ui

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"

	"shoal/cmd/netctl/client"
	"shoal/cmd/netctl/stackfile"
	"shoal/control/api"
)

// planService previews an edit of a service, and lets the managers validate the result. It changes nothing. To apply
// the edit, the browser sends the returned specification and version to the daemon.
func planService(r *http.Request, d daemon) (any, error) {
	var edit stackfile.Edit
	if err := readJSON(r, &edit); err != nil {
		return nil, err
	}
	c, err := clientOf(readOnly{daemon: d})
	if err != nil {
		return nil, err
	}
	plan, err := edit.Plan(r.Context(), c, r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	plan.Notes, err = checkService(r.Context(), d, plan.Changes[0].Name, plan.Spec)
	return plan, err
}

// checkService returns the managers' warnings about a new specification, or their reasons for rejecting it.
func checkService(ctx context.Context, d daemon, name string, spec json.RawMessage) ([]string, error) {
	step := api.StackStep{Kind: api.KindService, Name: name, Spec: spec}
	result, err := client.StackCheck.Send(ctx, d.client(), nil, step)
	switch {
	case client.StatusOf(err) == http.StatusNotFound:
		return []string{"the managers did not validate the change, because validation requires a newer shoald"}, nil
	case err != nil:
		return nil, fmt.Errorf("validate the change: %w", err)
	case len(result.Errors) > 0:
		return nil, refusef(http.StatusBadRequest, "the managers rejected the change: %s",
			strings.Join(result.Errors, "\n"))
	}
	return result.Warnings, nil
}
