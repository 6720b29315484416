package volumemove

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/projectfiles"
	"shoal/node/volume"
)

const (
	inspectPath = "/shoal/volumes/inspect"
	// inspectionsMax limits the concurrent inspections, each of which can hang on a network file system.
	inspectionsMax = 32
)

// InspectData reports what an application has written to a volume or a path on a node.
func (m *Mover) InspectData(ctx context.Context, nodeID string, q api.DataQuery) (report api.DataReport, err error) {
	if nodeID != m.nodeID {
		err = m.post(ctx, nodeID, inspectPath, q, &report)
		return report, err
	}
	select {
	case m.inspections <- struct{}{}:
	case <-ctx.Done():
		return report, ctx.Err()
	}
	var result api.DataReport
	done := make(chan error, 1)
	go func() {
		defer func() { <-m.inspections }()
		var err error
		result, err = m.inspect(ctx, q)
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
		return report, ctx.Err()
	}
}

func (m *Mover) inspect(ctx context.Context, q api.DataQuery) (api.DataReport, error) {
	if api.IsHostPath(q.Volume) { // the path may be a file or a link
		name, err := filepath.EvalSymlinks(q.Volume)
		if errors.Is(err, fs.ErrNotExist) {
			return api.DataReport{}, nil
		} else if err != nil {
			return api.DataReport{}, err
		}
		q.Subpath = filepath.Join(filepath.Base(name), q.Subpath)
		return projectfiles.Inspect(ctx, filepath.Dir(name), q)
	}
	name := m.volumes.Referred(volume.Spec{Name: q.Volume}, q.Container, q.Target).Name
	if !m.volumes.Has(name) {
		return api.DataReport{}, nil
	}
	source, err := m.volumes.OpenSource(name)
	if err != nil {
		return api.DataReport{}, err
	}
	return projectfiles.Inspect(ctx, source.Mountpoint, q)
}

func (m *Mover) serveInspect(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	var q api.DataQuery
	if err := json.NewDecoder(io.LimitReader(r.Body, statBytesMax)).Decode(&q); err != nil {
		return api.Errorf(api.Invalid, "invalid data query: %w", err)
	}
	report, err := m.InspectData(r.Context(), m.nodeID, q)
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, report)
}
