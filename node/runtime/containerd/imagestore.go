package containerd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	ctrd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"shoal/node/runtime"
	"shoal/node/runtime/imagenames"
)

// Load imports a docker-archive or an OCI layout from a tar stream, compressed or not. It returns the images' short
// names, or the id of an image without a name.
func (r *Runtime) Load(ctx context.Context, tar io.Reader) ([]string, error) {
	ctx = r.scope(ctx)
	// The lease protects the content from the garbage collector until it is unpacked.
	ctx, release, err := r.withLease(ctx)
	if err != nil {
		return nil, fmt.Errorf("create a lease for loading images: %w", err)
	}
	defer release()
	archive, size, err := r.receiveArchive(ctx, tar)
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	defer archive.Close()
	before, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the images: %w", err)
	}
	imported, err := r.importArchive(ctx, archive, size)
	if err != nil {
		return nil, fmt.Errorf("load images: %w", err)
	}
	names := make([]string, 0, len(imported))
	for _, i := range imported {
		r.images.forget(i.Target.Digest)
		if err := r.unpackImage(ctx, i); err != nil {
			return nil, errors.Join(err, r.undoNames(context.WithoutCancel(ctx), imported, before))
		}
		found, err := r.withFacts(ctx, i)
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(i.Name, untagged) {
			names = append(names, found.id.String())
			continue
		}
		names = append(names, runtime.FamiliarRef(i.Name))
	}
	return names, nil
}

// importArchive stores and names the images of an archive, and concurrently unpacks their layers. The caller must still
// call unpackImage, which unpacks the remaining layers and reports damaged ones.
func (r *Runtime) importArchive(ctx context.Context, archive io.ReaderAt, size int64) ([]images.Image, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var unpacking sync.WaitGroup
	unpacking.Go(func() {
		if err := r.unpackArchive(ctx, io.NewSectionReader(archive, 0, size)); err != nil {
			r.log.Debug("failed to unpack layers directly from an archive, will use the stored layers", "error", err)
		}
	})
	remaining := io.NewSectionReader(archive, 0, size)
	if index, err := r.storeBlobs(ctx, remaining); err != nil {
		r.log.Debug("failed to store the blobs of an archive directly, will import the whole archive", "error", err)
	} else {
		remaining = io.NewSectionReader(index, 0, index.Size())
	}
	// containerd creates a name after it has failed to update it. That fails if a concurrent load or pull has created
	// the name in between. The next attempt updates the name.
	const attempts = 5
	var imported []images.Image
	var err error
	for range attempts {
		imported, err = r.client.Import(ctx, io.NewSectionReader(remaining, 0, remaining.Size()),
			// An index may list platforms that the archive omits. unpackImage checks the platform that is used.
			ctrd.WithAllPlatforms(true), ctrd.WithSkipMissing(),
			ctrd.WithImageRefTranslator(archiveName),
			ctrd.WithDigestRef(func(d digest.Digest) string { return untagged + d.String() }),
			ctrd.WithSkipDigestRef(func(name string) bool { return name != "" }),
		)
		if !errdefs.IsAlreadyExists(err) {
			break
		}
	}
	if err != nil {
		cancel()
	}
	unpacking.Wait()
	return imported, err
}

// undoNames gives the names of images that turned out to be damaged back to the images that had them before.
func (r *Runtime) undoNames(ctx context.Context, damaged, before []images.Image) error {
	store := r.names.Store // the damaged image is to keep no name
	var errs []error
	for _, i := range damaged {
		had := slices.IndexFunc(before, func(old images.Image) bool { return old.Name == i.Name })
		var err error
		if had >= 0 {
			_, err = store.Update(ctx, before[had], "target", "labels")
		} else {
			err = store.Delete(ctx, i.Name)
		}
		if err != nil && !errdefs.IsNotFound(err) {
			errs = append(errs, fmt.Errorf("roll back the image name %s: %w", i.Name, err))
		}
	}
	return errors.Join(errs...)
}

// archiveName converts the reference name of an OCI layout to an image name. It returns "" for a bare tag, which
// names no repository.
func archiveName(ref string) string {
	if !strings.ContainsAny(ref, ":/") {
		return ""
	}
	name, err := runtime.NormalizeRef(ref)
	if err != nil {
		return ""
	}
	return name
}

// Tag adds a name to an image. If another image has that name, only its digest is left to that.
func (r *Runtime) Tag(ctx context.Context, ref, newRef string) error {
	ctx = r.scope(ctx)
	found, err := r.localImage(ctx, ref)
	if err != nil {
		return err
	}
	name, err := runtime.NormalizeTag(newRef)
	if err != nil {
		return err
	}
	source, err := r.client.ImageService().Get(ctx, found.name)
	if err != nil {
		return fmt.Errorf("find image %s: %w", ref, err)
	}
	delete(source.Labels, pulledLabel) // no registry need have the new name
	if err := r.setName(ctx, images.Image{Name: name, Target: source.Target, Labels: source.Labels}); err != nil {
		return fmt.Errorf("tag image %s as %s: %w", ref, newRef, err)
	}
	return nil
}

// setName creates a name, or takes it from the image that has it.
func (r *Runtime) setName(ctx context.Context, named images.Image) error {
	_, err := r.names.Create(ctx, named)
	if errdefs.IsAlreadyExists(err) {
		_, err = r.names.Update(ctx, named, "target", "labels")
	}
	return err
}

// RemoveImage removes a name, or all names of the image if ref is its id. The image goes with its last name.
// RemoveImage refuses that if a container was made from the image.
func (r *Runtime) RemoveImage(ctx context.Context, ref string) error {
	ctx = r.scope(ctx)
	found, err := r.localImage(ctx, ref)
	if err != nil {
		return err
	}
	names, err := r.namesOf(ctx, found)
	if err != nil {
		return err
	}
	remove := namesToRemove(found.name, names, isID(ref, found))
	if len(remove) == len(names) {
		if user := r.containerUsing(found, names); user != "" {
			if !isID(ref, found) {
				ref = runtime.FamiliarRef(ref)
			}
			return runtime.ImageInUse(ref, user)
		}
	}
	for i, name := range remove {
		var opts []images.DeleteOpt
		if i == len(remove)-1 {
			opts = append(opts, images.SynchronousDelete())
		}
		if err := r.client.ImageService().Delete(ctx, name, opts...); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove image %s: %w", name, err)
		}
	}
	return nil
}

// namesOf returns all names of an image. One image can have several digests: in an index and alone, for example.
func (r *Runtime) namesOf(ctx context.Context, i *image) (names []images.Image, err error) {
	all, err := r.client.ImageService().List(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the names of image %s: %w", i.id, err)
	}
	for _, named := range all {
		if f, err := r.facts(ctx, named.Target); err == nil && f.id == i.id {
			names = append(names, named)
		}
	}
	return names, nil
}

func isID(ref string, found *image) bool { return found.public().HasID(ref) }

// namesToRemove returns all names if all is true. Otherwise it returns name, and with the last tag of a repository
// also the repository's names by digest. The record from when the image had no name goes with the last tag of all.
func namesToRemove(name string, names []images.Image, all bool) []string {
	var same, digests []string
	tags, allTags := 0, 0
	for _, n := range names {
		same = append(same, n.Name)
		if strings.Contains(n.Name, "@") {
			digests = append(digests, n.Name)
		} else if n.Name != name {
			if allTags++; imagenames.Repository(n.Name) == imagenames.Repository(name) {
				tags++
			}
		}
	}
	if all {
		return same
	}
	remove := []string{name}
	for _, d := range digests {
		unnamed := allTags == 0 && strings.HasPrefix(d, untagged)
		if d != name && (unnamed || tags == 0 && imagenames.Repository(d) == imagenames.Repository(name)) {
			remove = append(remove, d)
		}
	}
	return remove
}

// NeededImages returns the ids of the images that containers were made from.
func (r *Runtime) NeededImages(_ context.Context, all []runtime.Image) (map[string]bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids, byName := map[string]bool{}, map[string]bool{}
	for _, c := range r.containers {
		ids[c.rec.ImageID] = true
		byName[c.rec.ImageName] = c.rec.ImageID == "" || byName[c.rec.ImageName]
	}
	for _, i := range all {
		if byName[i.Name] {
			ids[i.ID] = true
		}
	}
	return ids, nil
}

// containerUsing returns the id of a container whose files are on top of the image, or "". The record of an old
// container may have one of the image's names instead of its id.
func (r *Runtime) containerUsing(i *image, names []images.Image) string {
	made := map[string]bool{}
	for _, n := range names {
		made[n.Name] = true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, c := range r.containers {
		if c.rec.NoFiles {
			continue
		}
		if c.rec.ImageID == i.id.String() || c.rec.ImageID == "" && made[c.rec.ImageName] {
			return id
		}
	}
	return ""
}

// imageNames is containerd's store of images, in which an image that loses its tag keeps a name by its digest.
type imageNames struct {
	images.Store
	// moving is held while a name goes from one image to another.
	moving sync.Mutex
}

// Update implements images.Store.
func (n *imageNames) Update(ctx context.Context, next images.Image, fields ...string) (images.Image, error) {
	n.moving.Lock()
	defer n.moving.Unlock()
	if err := imagenames.KeepPrevious(ctx, n.Store, next); err != nil {
		return images.Image{}, err
	}
	if slices.Equal(fields, []string{"target"}) { // a load: what has the name now was not pulled
		fields = []string{"target", "labels." + pulledLabel}
	}
	return n.Store.Update(ctx, next, fields...)
}
