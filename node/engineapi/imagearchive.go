package engineapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

func (a *API) saveImages(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	refs := r.URL.Query()["names"]
	if name := vars["name"]; name != "" {
		refs = []string{name}
	}
	if len(refs) == 0 {
		return api.Errorf(api.Invalid, "no image specified to save")
	}
	images, err := a.cfg.Runtime.Images(r.Context())
	if err != nil {
		return err
	}
	var all []string
	for _, ref := range refs {
		all = append(all, namesToSave(ref, images)...)
	}
	for _, ref := range all {
		if _, err := a.imageFor(r, ref); err != nil {
			return err
		}
	}
	w.Header().Set("Content-Type", "application/x-tar")
	if err := a.cfg.Runtime.Save(platformContext(r), all, w); err != nil {
		return err
	}
	for _, ref := range all {
		a.cfg.Events.Emit(events.ImageEventType, events.ActionSave, ref, map[string]string{"name": ref})
	}
	return nil
}

// namesToSave returns every tag of a repository if ref is the name of one, as docker save does, else ref itself.
func namesToSave(ref string, images []runtime.Image) (names []string) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil || !reference.IsNameOnly(named) {
		return []string{ref}
	}
	for _, i := range images {
		if other, err := reference.ParseNormalizedNamed(i.Name); err == nil && other.Name() == named.Name() {
			if _, tagged := other.(reference.Tagged); tagged {
				names = append(names, i.Name)
			}
		}
	}
	if len(names) == 0 { // it may be an id
		return []string{ref}
	}
	slices.Sort(names)
	return names
}

func (a *API) imageHistory(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	i, err := a.imageFor(r, vars["name"])
	if err != nil {
		return err
	}
	steps, err := a.cfg.Runtime.History(r.Context(), vars["name"])
	if err != nil {
		return err
	}
	s, err := a.names(r.Context(), i)
	if err != nil {
		return err
	}
	out := make([]image.HistoryResponseItem, len(steps))
	for n, step := range steps {
		out[n] = image.HistoryResponseItem{
			ID: "<missing>", Created: unixOf(step.Created), CreatedBy: step.CreatedBy, Comment: step.Comment,
			Size: step.Size,
		}
		if n == 0 {
			out[n].ID, out[n].Tags = i.ID, s.RepoTags
		}
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

func (a *API) pushImage(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	refs := []string{vars["name"] + ":" + r.URL.Query().Get("tag")}
	if r.URL.Query().Get("tag") == "" {
		images, err := a.cfg.Runtime.Images(r.Context())
		if err != nil {
			return err
		}
		refs = namesToSave(vars["name"], images)
	}
	for _, ref := range refs {
		if _, err := a.imageFor(r, ref); err != nil && r.URL.Query().Has("platform") {
			return err
		}
	}
	stream := &progress{w: w}
	for _, ref := range refs {
		err := a.cfg.Runtime.Push(platformContext(r), ref, r.Header.Get("X-Registry-Auth"), stream)
		if err != nil {
			return stream.end(err)
		}
		name := familiar(ref)
		a.cfg.Events.Emit(events.ImageEventType, events.ActionPush, name, map[string]string{"name": name})
	}
	return nil
}

// end reports an error in the way that the client expects: as the answer, or, once that has begun, as its last line.
func (p *progress) end(err error) error {
	if err == nil {
		return nil
	}
	if !p.began {
		return err
	}
	line, jsonErr := json.Marshal(
		map[string]any{"error": err.Error(), "errorDetail": map[string]string{"message": err.Error()}})
	_, writeErr := p.Write(append(line, '\n'))
	return errors.Join(jsonErr, writeErr)
}

// pruneImages removes the images without a tag that nothing needs, or with dangling=false all that nothing needs.
func (a *API) pruneImages(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "dangling", "label", "label!", "until")
	if err != nil {
		return err
	}
	dangling, given, err := filters.Bool("dangling")
	if err != nil {
		return err
	}
	until, err := filters.Until(time.Now())
	if err != nil {
		return err
	}
	images, err := a.cfg.Runtime.Images(r.Context())
	if err != nil {
		return err
	}
	needed, err := a.cfg.Runtime.NeededImages(r.Context(), images)
	if err != nil {
		return err
	}
	report, left := image.PruneReport{ImagesDeleted: []image.DeleteResponse{}}, map[string]bool{}
	for _, i := range byImage(images) {
		left[i.ID] = true
		if needed[i.ID] || i.tagged && (dangling || !given) ||
			!i.Created.Before(until) || filters.Has("until") && i.Created.IsZero() ||
			!filters.Labels("label", i.Labels) || filters.Has("label!") && filters.Labels("label!", i.Labels) {
			continue
		}
		deleted, err := a.deleteImage(r.Context(), i.ID)
		switch api.KindOf(err) {
		case api.Conflict, api.NotFound: // a container uses it, or somebody has removed it meanwhile
		default:
			if err != nil {
				return err
			}
			report.ImagesDeleted = append(report.ImagesDeleted, deleted...)
			left[i.ID] = false
		}
	}
	size := usageOf(images, left)
	report.SpaceReclaimed = uint64(size.total - size.active)
	a.cfg.Events.Emit(events.ImageEventType, events.ActionPrune, "", map[string]string{
		"reclaimed": strconv.FormatUint(report.SpaceReclaimed, 10),
	})
	return wire.WriteJSON(w, http.StatusOK, report)
}

// uniqueImage is an image with one of its names. tagged is false if it has no tag.
type uniqueImage struct {
	runtime.Image
	tagged bool
}

// byImage returns every image once, sorted by id.
func byImage(names []runtime.Image) []uniqueImage {
	all := map[string]uniqueImage{}
	for _, i := range names {
		all[i.ID] = uniqueImage{i, i.HasTag() || all[i.ID].tagged}
	}
	return slices.SortedFunc(maps.Values(all), func(x, y uniqueImage) int { return cmp.Compare(x.ID, y.ID) })
}
