package volumemove

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
)

const (
	statPath = "/shoal/volumes/paths"
	// statBytesMax limits the request and the response of StatPaths and InspectData.
	statBytesMax = 8 << 20
)

// StatPaths describes absolute paths of a node's file system. It omits the paths whose state is the zero value.
func (m *Mover) StatPaths(ctx context.Context, nodeID string, paths []string) (map[string]api.PathState, error) {
	if nodeID == m.nodeID {
		return m.volumes.StatPaths(ctx, paths)
	}
	var states map[string]api.PathState
	err := m.post(ctx, nodeID, statPath, paths, &states)
	return states, err
}

// post sends a JSON request to another node, and decodes the response into out.
func (m *Mover) post(ctx context.Context, nodeID, path string, in, out any) error {
	request, err := json.Marshal(in)
	if err != nil {
		return err
	}
	body, err := m.node.Peers().Post(ctx, nodeID, path, nil, bytes.NewReader(request))
	if err != nil {
		return err
	}
	defer body.Close()
	return json.NewDecoder(io.LimitReader(body, statBytesMax)).Decode(out)
}

func (m *Mover) serveStat(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	var paths []string
	if err := json.NewDecoder(io.LimitReader(r.Body, statBytesMax)).Decode(&paths); err != nil {
		return api.Errorf(api.Invalid, "invalid list of paths: %w", err)
	}
	states, err := m.volumes.StatPaths(r.Context(), paths)
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, states)
}
