package volumemove

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/node/peer"
	"shoal/node/volume/treecopy"
)

// The routes that managers call on a node.
const (
	sizesPath    = "/shoal/volumes/sizes"
	progressPath = "/shoal/volumes/progress"
	exportPath   = "/shoal/volumes/export"
	standbyPath  = "/shoal/volumes/export/standby"
	importPath   = "/shoal/volumes/import"
)

// sizesTimeout limits the time that a node spends on measuring its volumes. The remaining sizes are unknown.
const sizesTimeout = 10 * time.Second

// importResultMax limits the response to an import, in bytes.
const importResultMax = 16 << 10

// Mount adds the routes for other nodes. isManager reports whether the managers list a node as a manager.
func (m *Mover) Mount(rt *wire.Router, isManager func(nodeID string) bool) {
	rt.Handle(routes.Internal(http.MethodGet, offerPath), m.serveOffer)
	rt.Handle(routes.Internal(http.MethodPost, sendPath), m.serveSend)
	forManagers := func(method, path string, serve func(w http.ResponseWriter, r *http.Request, q url.Values) error) {
		route := routes.Internal(method, path)
		rt.Handle(route, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
			if _, err := peer.Manager(r, isManager); err != nil {
				return err
			}
			return serve(w, r, r.URL.Query())
		})
	}
	forManagers(http.MethodGet, sizesPath, func(w http.ResponseWriter, r *http.Request, _ url.Values) error {
		return wire.WriteJSON(w, http.StatusOK, m.sizes(r.Context()))
	})
	forManagers(http.MethodGet, progressPath, func(w http.ResponseWriter, _ *http.Request, q url.Values) error {
		return wire.WriteJSON(w, http.StatusOK, m.progress(q.Get("move")))
	})
	forManagers(http.MethodGet, exportPath, func(w http.ResponseWriter, r *http.Request, q url.Values) error {
		return m.export(r.Context(), w, q.Get("name"), wire.Bool(r, "live"))
	})
	forManagers(http.MethodGet, standbyPath, func(w http.ResponseWriter, r *http.Request, q url.Values) error {
		return m.ExportStandby(r.Context(), w, m.nodeID, q.Get("standby"), q.Get("name"))
	})
	forManagers(http.MethodPost, importPath, m.serveImport)
	forManagers(http.MethodPost, statPath, m.serveStat)
	forManagers(http.MethodPost, inspectPath, m.serveInspect)
}

// Sizes returns the disk space of a node's volumes by name. It omits volumes that it could not measure in time.
func (m *Mover) Sizes(ctx context.Context, nodeID string) (sizes map[string]int64, err error) {
	if nodeID == m.nodeID {
		return m.sizes(ctx), nil
	}
	err = m.node.Peers().Get(ctx, nodeID, sizesPath, nil, &sizes)
	return sizes, err
}

func (m *Mover) sizes(ctx context.Context) map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, sizesTimeout)
	defer cancel()
	sizes := map[string]int64{}
	for _, name := range m.volumes.Inventory().Local {
		if source, err := m.volumes.OpenSource(name); err == nil {
			if usage, err := treecopy.Measure(ctx, source.Mountpoint); err == nil {
				sizes[name] = usage.Allocated
			}
		}
	}
	return sizes
}

// Progress returns the progress of a move on its target.
func (m *Mover) Progress(ctx context.Context, nodeID, moveID string) (p api.VolumeMoveProgress, err error) {
	if nodeID == m.nodeID {
		return m.progress(moveID), nil
	}
	err = m.node.Peers().Get(ctx, nodeID, progressPath, url.Values{"move": {moveID}}, &p)
	return p, err
}

func (m *Mover) progress(moveID string) api.VolumeMoveProgress {
	m.mu.Lock()
	defer m.mu.Unlock()
	j := m.jobs[moveID]
	if j == nil {
		return api.VolumeMoveProgress{}
	}
	t := &j.transfer
	return api.VolumeMoveProgress{
		Pass: int(t.pass.Load()), Total: t.total.Load(), Checked: t.progress.Checked.Load(),
		Transferred: t.progress.Transferred.Load(),
	}
}

// Export writes a node's volume to w as a tar archive. Unless live is set, no container may use the volume meanwhile.
func (m *Mover) Export(ctx context.Context, w io.Writer, nodeID, name string, live bool) error {
	if nodeID == m.nodeID {
		return m.export(ctx, w, name, live)
	}
	return m.download(ctx, w, nodeID, exportPath, url.Values{"name": {name}, "live": {strconv.FormatBool(live)}})
}

// ExportStandby writes one volume of a node's standby copy to w as a tar archive.
func (m *Mover) ExportStandby(ctx context.Context, w io.Writer, nodeID, standbyID, name string) error {
	if nodeID != m.nodeID {
		return m.download(ctx, w, nodeID, standbyPath, url.Values{"name": {name}, "standby": {standbyID}})
	}
	g, err := m.node.Standbys().Open(standbyID)
	if err != nil {
		return err
	}
	defer g.Close()
	v, found := g.Volumes[name]
	if !found {
		return api.Errorf(api.NotFound, "the standby copy does not contain volume %.255s", name)
	}
	m.logger.Info("exporting a standby copy", "volume", name)
	return treecopy.Export(ctx, w, v.Dir, v.Twin, func() error {
		if _, err := os.Stat(v.Dir); err != nil {
			return api.Errorf(api.Conflict, "a failover activated volume %s during the export: %w", name, err)
		}
		return nil
	})
}

func (m *Mover) download(ctx context.Context, w io.Writer, nodeID, path string, query url.Values) error {
	body, err := m.node.Peers().Session(ctx, nodeID, path, query)
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(w, body)
	return err
}

func (m *Mover) export(ctx context.Context, w io.Writer, name string, live bool) error {
	source, err := m.volumes.OpenSource(name)
	if err != nil {
		return err
	}
	inUse := api.Errorf(api.Conflict, "volume %s is in use, so the archive could be inconsistent: stop its tasks and "+
		"containers, or use --live", name)
	if source.Mounted && !live {
		return inUse
	}
	m.logger.Info("exporting a volume", "volume", name)
	return treecopy.Export(ctx, w, source.Mountpoint, "", func() error {
		switch {
		case !m.volumes.Has(name):
			return api.Errorf(api.Conflict, "volume %s was removed or moved during the export", name)
		case !live && !source.Unused():
			return inUse
		}
		return nil
	})
}

// importResult is the response of importPath. Nodes of protocol version 4 send no body.
type importResult struct {
	Warning string `json:",omitempty"`
}

// Import creates a volume on a node from a tar archive, and removes strip leading components from each path. After an
// error, the node does not have the volume. The warning is for the user, and usually empty.
func (m *Mover) Import(ctx context.Context, archive io.Reader, nodeID, name string, strip int) (
	warning string, err error,
) {
	if nodeID == m.nodeID {
		return m.importArchive(ctx, archive, name, strip)
	}
	query := url.Values{"name": {name}, "strip-components": {strconv.Itoa(strip)}}
	body, err := m.node.Peers().Post(ctx, nodeID, importPath, query, io.NopCloser(archive))
	if err != nil {
		return "", err
	}
	defer body.Close()
	var result importResult
	if err := json.NewDecoder(io.LimitReader(body, importResultMax)).Decode(&result); !errors.Is(err, io.EOF) {
		return result.Warning, err
	}
	return "", nil
}

func (m *Mover) serveImport(w http.ResponseWriter, r *http.Request, q url.Values) error {
	strip, err := strconv.ParseUint(cmp.Or(q.Get("strip-components"), "0"), 10, 16)
	if err != nil {
		return api.Errorf(api.Invalid, "invalid strip-components: %w", err)
	}
	warning, err := m.importArchive(r.Context(), r.Body, q.Get("name"), int(strip))
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, importResult{warning})
}

func (m *Mover) importArchive(ctx context.Context, archive io.Reader, name string, strip int) (
	warning string, err error,
) {
	in, err := m.volumes.Receive(name, nil, "")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, in.Discard()) }()
	m.logger.Info("importing a volume", "volume", name)
	err = treecopy.WriteAndSync(in.Data(), func() (err error) {
		if warning, err = treecopy.Import(ctx, archive, in.Data(), strip); err != nil {
			return api.Errorf(api.Invalid, "volume %s was not created: %w", name, err)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	return warning, in.Install(ctx)
}
