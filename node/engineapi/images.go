package engineapi

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/image"

	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/node/runtime"
)

// familiar shortens an image name as Docker does: docker.io/library/busybox:1 becomes busybox:1.
func familiar(name string) string {
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return name
	}
	return reference.FamiliarString(ref)
}

// withoutDigest returns the familiar name of an image without the digest to which it is pinned.
func withoutDigest(name string) string {
	ref, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return name
	}
	short := reference.TrimNamed(ref)
	if tagged, ok := ref.(reference.Tagged); ok {
		if with, err := reference.WithTag(short, tagged.Tag()); err == nil {
			short = with
		}
	}
	return reference.FamiliarString(short)
}

// manifestsOf describes what an image consists of: on a node, that for its own platform.
func manifestsOf(i runtime.Image, containers []runtime.Status) []image.ManifestSummary {
	m := image.ManifestSummary{
		ID: i.Target.Digest.String(), Descriptor: i.Target, Available: true, Kind: image.ManifestKindImage,
		ImageData: &image.ImageProperties{Platform: i.Platform, Containers: []string{}},
	}
	m.Size.Content, m.Size.Total = i.Size, i.Size
	for _, c := range containers {
		if c.ImageID == i.ID {
			m.ImageData.Containers = append(m.ImageData.Containers, c.ID)
		}
	}
	return []image.ManifestSummary{m}
}

func (a *API) listImages(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	filters, err := wire.ParseFilters(r, "before", "dangling", "label", "label!", "reference", "since", "until")
	if err != nil {
		return err
	}
	dangling, byName, err := filters.Bool("dangling")
	if err != nil {
		return err
	}
	ofAge, err := a.imageAges(r.Context(), filters)
	if err != nil {
		return err
	}
	containers, err := a.Containers(r.Context())
	if err != nil {
		return err
	}
	images, err := a.cfg.Runtime.Images(r.Context())
	if err != nil {
		return err
	}
	slices.SortFunc(images, func(x, y runtime.Image) int {
		return cmp.Or(y.Created.Compare(x.Created), cmp.Compare(x.Name, y.Name))
	})
	var needed map[string]bool
	if wire.Bool(r, "unused") {
		if needed, err = a.cfg.Runtime.NeededImages(r.Context(), images); err != nil {
			return err
		}
	}
	isDangling := untagged(images)
	images = slices.DeleteFunc(images, func(i runtime.Image) bool {
		return byName && dangling != isDangling(i) || !referenceMatches(filters["reference"], i.Name) ||
			!filters.Labels("label", i.Labels) || filters.Has("label!") && filters.Labels("label!", i.Labels) ||
			!ofAge(i) || needed[i.ID]
	})
	out := summariesOf(images, containers)
	for n := range out {
		if !wire.Bool(r, "shared-size") {
			out[n].SharedSize = -1 // nobody has counted
		}
		if wire.Bool(r, "manifests") {
			i := slices.IndexFunc(images, func(i runtime.Image) bool { return i.ID == out[n].ID })
			out[n].Manifests = manifestsOf(images[i], containers)
		}
	}
	return wire.WriteJSON(w, http.StatusOK, summariesFor(wire.VersionOf(r), out))
}

// summariesOf describes each image once, with all names that it has in the list.
func summariesOf(images []runtime.Image, containers []runtime.Status) []image.Summary {
	out, places, shared := []image.Summary{}, map[string]int{}, usageOf(images, nil).shared
	for _, i := range images {
		place, known := places[i.ID]
		if !known {
			place = len(out)
			places[i.ID] = place
			out = append(out, image.Summary{
				ID: i.ID, Created: unixOf(i.Created), Size: i.Size, SharedSize: shared[i.ID],
				Containers: countUsers(containers, i.ID), Labels: i.Labels, Descriptor: &i.Target,
				RepoTags: []string{}, RepoDigests: []string{},
			})
		}
		addNames(&out[place], i)
	}
	return out
}

// unixOf returns a time in seconds since 1970, 0 if it is unknown: clients have no other word for that.
func unixOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

// names returns all names that an image has on this node.
func (a *API) names(ctx context.Context, i runtime.Image) (image.Summary, error) {
	s := image.Summary{RepoTags: []string{}, RepoDigests: []string{}}
	images, err := a.cfg.Runtime.Images(ctx)
	if err != nil {
		return s, err
	}
	slices.SortFunc(images, func(x, y runtime.Image) int { return cmp.Compare(x.Name, y.Name) })
	for _, other := range images {
		if other.ID == i.ID {
			addNames(&s, other)
		}
	}
	return s, nil
}

// countUsers returns how many containers were made from an image.
func countUsers(containers []runtime.Status, imageID string) (n int64) {
	for _, c := range containers {
		if c.ImageID == imageID {
			n++
		}
	}
	return n
}

func addNames(s *image.Summary, i runtime.Image) {
	if i.Name == "" {
		return
	}
	name := familiar(i.Name)
	if !strings.Contains(name, "@") {
		s.RepoTags = append(s.RepoTags, name)
	}
	if ref, err := reference.ParseNormalizedNamed(i.Name); err == nil && i.Digest != "" {
		if digest := reference.FamiliarName(ref) + "@" + i.Digest; !slices.Contains(s.RepoDigests, digest) {
			s.RepoDigests = append(s.RepoDigests, digest)
		}
	}
}

func (a *API) inspectImage(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	i, err := a.imageFor(r, vars["name"])
	if err != nil {
		return err
	}
	s, err := a.names(r.Context(), i)
	if err != nil {
		return err
	}
	out := inspectedImageOf(i, s)
	if wire.Bool(r, "manifests") {
		containers, err := a.Containers(r.Context())
		if err != nil {
			return err
		}
		out.Manifests = manifestsOf(i, containers)
	}
	return wire.WriteJSON(w, http.StatusOK, out)
}

func (a *API) loadImage(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	if err := checkPlatform(r); err != nil {
		return err
	}
	names, err := a.cfg.Runtime.Load(r.Context(), r.Body)
	if err != nil {
		return api.Errorf(api.Invalid, "%w", err)
	}
	stream, err := wire.NewJSONStream(w)
	if err != nil {
		return err
	}
	for _, name := range names {
		what := "Loaded image: "
		if strings.HasPrefix(name, "sha256:") {
			what = "Loaded image ID: "
		}
		a.cfg.Events.Emit(events.ImageEventType, events.ActionLoad, name, map[string]string{"name": name})
		if err := stream.Send(map[string]string{"stream": what + name + "\n"}); err != nil {
			return nil // the client has gone; the image is here
		}
	}
	return nil
}

func (a *API) pullImage(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	wanted, err := requestedPlatforms(r)
	if err != nil {
		return err
	}
	ctx := r.Context()
	if len(wanted) > 0 {
		ctx = runtime.WithPlatform(ctx, wanted[0])
	}
	q := r.URL.Query()
	ref := q.Get("fromImage")
	if ref == "" {
		if err := checkPlatform(r); err != nil {
			return err
		}
		return a.importImage(w, r)
	}
	if tag := q.Get("tag"); strings.HasPrefix(tag, "sha256:") {
		ref += "@" + tag
	} else if tag != "" {
		ref += ":" + tag
	}
	if named, err := reference.ParseNormalizedNamed(ref); err == nil && reference.IsNameOnly(named) {
		return api.Errorf(api.Unimplemented, "pulling all tags of an image is not supported by this version: remove "+
			"--all-tags, and pull each tag")
	}
	stream := &progress{w: w}
	i, err := a.cfg.Runtime.Pull(ctx, ref, r.Header.Get("X-Registry-Auth"), stream)
	if err == nil {
		name := familiar(i.Name)
		a.cfg.Events.Emit(events.ImageEventType, events.ActionPull, name, map[string]string{"name": name})
	}
	return stream.end(err)
}

// progress sends the progress lines of a pull to the client as they come.
type progress struct {
	w     http.ResponseWriter
	began bool
}

func (p *progress) Write(b []byte) (int, error) {
	if !p.began {
		p.began = true
		p.w.Header().Set("Content-Type", "application/json")
		p.w.WriteHeader(http.StatusOK)
	}
	n, err := p.w.Write(b)
	if err == nil {
		err = http.NewResponseController(p.w).Flush()
	}
	return n, err
}

func (a *API) tagImage(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	name := r.URL.Query().Get("repo")
	if tag := r.URL.Query().Get("tag"); tag != "" {
		name += ":" + tag
	}
	if err := a.cfg.Runtime.Tag(r.Context(), vars["name"], name); err != nil {
		return err
	}
	if i, err := a.cfg.Runtime.Image(r.Context(), name); err == nil { // otherwise the name has gone again already
		a.emitImage(events.ActionTag, i.ID, runtime.FamiliarRef(name))
	}
	w.WriteHeader(http.StatusCreated)
	return nil
}

func (a *API) removeImage(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	i, err := a.imageFor(r, vars["name"])
	switch {
	case err != nil:
	case wire.Bool(r, "unused"):
		err = a.checkUnneeded(r.Context(), i)
	case !wire.Bool(r, "force"):
		err = a.checkOneRepository(r.Context(), vars["name"])
	}
	if err != nil {
		return err
	}
	deleted, err := a.deleteImage(r.Context(), vars["name"])
	if err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, deleted)
}

// checkUnneeded returns an error unless docker image prune --all would remove the image.
func (a *API) checkUnneeded(ctx context.Context, i runtime.Image) error {
	names, err := a.cfg.Runtime.Images(ctx)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(other runtime.Image) bool { return other.ID != i.ID })
	needed, err := a.cfg.Runtime.NeededImages(ctx, names)
	if err == nil && needed[i.ID] {
		return api.Errorf(api.Conflict, "image %s was not removed: a container uses it, or a service needs it for its "+
			"tasks or for a rollback", cmp.Or(familiar(i.Name), i.ID))
	}
	return err
}

// checkOneRepository refuses to remove an image by its id if it has names in several repositories, which all would go.
func (a *API) checkOneRepository(ctx context.Context, ref string) error {
	i, err := a.cfg.Runtime.Image(ctx, ref)
	if err != nil {
		return err
	}
	if !i.HasID(ref) {
		return nil
	}
	all, err := a.names(ctx, i)
	if err != nil {
		return err
	}
	repositories := map[string]bool{}
	for _, tag := range all.RepoTags {
		if named, err := reference.ParseNormalizedNamed(tag); err == nil {
			repositories[named.Name()] = true
		}
	}
	if len(repositories) > 1 {
		return api.Errorf(api.Conflict, "conflict: unable to delete %s (must be forced) - image is referenced in "+
			"multiple repositories", ref)
	}
	return nil
}

// RemoveImage removes the image with an id as docker rmi does, with the same events.
func (a *API) RemoveImage(ctx context.Context, id string) error {
	_, err := a.deleteImage(ctx, id)
	return err
}

// deleteImage removes a name, or a whole image if ref is its id, and returns what has gone.
func (a *API) deleteImage(ctx context.Context, ref string) ([]image.DeleteResponse, error) {
	i, err := a.cfg.Runtime.Image(ctx, ref)
	if err != nil {
		return nil, err
	}
	before, err := a.names(ctx, i)
	if err != nil {
		return nil, err
	}
	if err := a.cfg.Runtime.RemoveImage(ctx, ref); err != nil {
		return nil, err
	}
	after, err := a.names(ctx, i)
	if err != nil {
		return nil, err
	}
	var out []image.DeleteResponse
	for _, name := range slices.Concat(before.RepoTags, before.RepoDigests) {
		if !slices.Contains(after.RepoTags, name) && !slices.Contains(after.RepoDigests, name) {
			out = append(out, image.DeleteResponse{Untagged: name})
			a.emitImage(events.ActionUnTag, i.ID, name)
		}
	}
	if len(after.RepoTags)+len(after.RepoDigests) == 0 {
		out = append(out, image.DeleteResponse{Deleted: i.ID})
		a.emitImage(events.ActionDelete, i.ID, familiar(i.Name))
	}
	return out, nil
}

func (a *API) emitImage(action events.Action, id, name string) {
	a.cfg.Events.Emit(events.ImageEventType, action, id, map[string]string{"name": name})
}
