package ui

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"shoal/cmd/netctl/client"
	"shoal/control/api/routes"
)

// fileSummary is a secret or config without its content.
type fileSummary struct {
	ID        string
	UpdatedAt time.Time
	Spec      struct {
		Name   string
		Labels map[string]string
	}
}

// listWithoutContent serves the daemon's list of secrets or configs.
func listWithoutContent(route *routes.Route) func(*http.Request, daemon) (any, error) {
	return func(r *http.Request, d daemon) (any, error) { return d.fileSummaries(r.Context(), route, nil) }
}

// fileSummaries lists secrets or configs. The daemon includes the content of every config, up to 256 MiB in total, so
// the list is decoded one object at a time.
func (d daemon) fileSummaries(ctx context.Context, route *routes.Route, query url.Values) ([]fileSummary, error) {
	resp, err := d.client().Open(ctx, client.NewRequest(route, query))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	list, decoder := []fileSummary{}, json.NewDecoder(resp.Body)
	_, err = decoder.Token()
	for err == nil && decoder.More() {
		var file fileSummary
		err = decoder.Decode(&file)
		list = append(list, file)
	}
	if err == nil {
		_, err = decoder.Token() // fails if the response ends before the closing bracket
	}
	if err != nil {
		return nil, fmt.Errorf("read the response to %s: %w", route, err)
	}
	return list, nil
}
