package containers

import (
	"cmp"
	"context"
	"crypto/rand"
	"path/filepath"

	"github.com/moby/moby/api/types/mount"

	"shoal/control/api"
	"shoal/node/agent"
	"shoal/node/runtime"
	"shoal/node/volume"
)

// MountFiles mounts the volumes of a container that does not run, and returns its mounts that have files. The caller
// calls release when it needs them no more.
func (s *Store) MountFiles(ctx context.Context, id string) (mounts []runtime.Mount, release func(), err error) {
	e, err := s.find(id)
	if err != nil {
		return nil, nil, err
	}
	e.opMu.Lock()
	defer e.opMu.Unlock()
	r := s.record(e)
	image, err := s.cfg.Runtime.Image(ctx, r.image())
	if err != nil && api.KindOf(err) != api.NotFound { // the container stays without its image
		return nil, nil, err
	}
	user := "files-" + rand.Text()
	release = func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		if err := s.cfg.Volumes.Unmount(ctx, user); err != nil {
			s.cfg.Logger.Warn("failed to unmount a volume after reading its files", "container", id, "error", err)
		}
	}
	for _, m := range volume.WithDeclared(r.Request.Spec.Mounts, image.Volumes) {
		made, err := s.mount(ctx, &r, m, image, user)
		if err != nil {
			release()
			return nil, nil, err
		}
		if made.Type == string(mount.TypeBind) {
			mounts = append(mounts, made)
		}
	}
	return mounts, release, nil
}

// makeFiles gives the container its files by create, which is the runtime's Create or Recreate. Each start gives it a
// complete specification, and keeps the files.
func (s *Store) makeFiles(ctx context.Context, r *Record, create func(context.Context, runtime.Container) error) error {
	asked := r.Request.Spec
	spec := runtime.Container{
		ID: r.ID, Name: r.Name, Image: cmp.Or(r.ImageName, asked.Image), ImageID: r.ImageID,
		Labels: asked.Labels, Entrypoint: asked.Command, Args: asked.Args, Env: asked.Env,
		User: asked.User, Groups: asked.Groups, WorkingDir: asked.Dir, TTY: asked.TTY, OpenStdin: asked.OpenStdin,
		ReadOnly: asked.ReadOnly, StopSignal: asked.StopSignal, LogPath: filepath.Join(s.dir(r.ID), "log"),
	}
	spec.DiskBytes, _ = diskBytes(r.Request.Host) // checkOptions has accepted it
	err := create(ctx, spec)
	if api.KindOf(err) == api.Invalid && (spec.User != "" || len(spec.Groups) > 0) {
		spec.User, spec.Groups = "", nil // docker cp may bring them before the start
		err = create(ctx, spec)
	}
	return err
}

// restore adds the containers that the runtime lacks, with the date of their creation: earlier versions gave them to
// the runtime with their first start. One whose image was removed meanwhile has no files until then.
func (s *Store) restore(ctx context.Context) {
	for id, e := range s.entries {
		r := &e.record
		if _, err := s.cfg.Runtime.Get(ctx, id); api.KindOf(err) != api.NotFound {
			continue
		}
		err := s.cfg.Runtime.Restore(ctx, runtime.Status{
			ID: id, Name: r.Name, Image: r.Request.Spec.Image, ImageID: r.ImageID, Command: r.Command,
			Labels: r.Request.Spec.Labels, State: runtime.Created, CreatedAt: r.CreatedAt,
			LogPath: filepath.Join(s.dir(id), "log"), TTY: r.Request.Spec.TTY, OpenStdin: r.Request.Spec.OpenStdin,
		})
		if err == nil {
			err = s.makeFiles(ctx, r, s.cfg.Runtime.Recreate)
		}
		if err != nil && api.KindOf(err) != api.NotFound {
			s.cfg.Logger.Error("failed to restore a container or its file system", "container", id, "error", err)
		}
	}
}

// mount prepares one mount of the container. user is who uses the volume meanwhile.
func (s *Store) mount(ctx context.Context, r *Record, m mount.Mount, image runtime.Image, user string) (
	runtime.Mount, error) {
	out := runtime.Mount{Type: string(m.Type), Source: m.Source, Target: m.Target, ReadOnly: m.ReadOnly}
	switch m.Type {
	case mount.TypeBind:
		if agent.IsDockerSocket(m.Source) {
			return runtime.Mount{}, nil // it has no files, and the next start chooses the socket
		}
		if o := m.BindOptions; o != nil {
			out.NonRecursive = o.NonRecursive
			if o.CreateMountpoint {
				return out, volume.CreateSource(m.Source)
			}
		}
		return out, nil
	case mount.TypeVolume:
		v, err := s.cfg.Volumes.Mount(ctx, volume.UseOf(m, r.ID, user, func(ctx context.Context, dir string) error {
			return s.cfg.Runtime.CopyFromImage(ctx, cmp.Or(image.Name, image.ID), m.Target, dir)
		}))
		out.Type, out.Source, out.Volume, out.VolumeDriver = string(mount.TypeBind), v.Path, v.Name, v.Driver
		return out, err
	}
	return out, nil
}

// Volumes has the node's volumes. *volume.Store implements it.
type Volumes interface {
	// Refer makes a volume unless it exists, and notes that a container has it at target.
	Refer(ctx context.Context, spec volume.Spec, container, target string) error
	// Mount makes and mounts a volume, Unmount takes back what a user has mounted.
	Mount(ctx context.Context, u volume.Use) (volume.Mounted, error)
	Unmount(ctx context.Context, user string) error
	// Release ends the references of a container, and removes its anonymous volumes if anonymous is true.
	Release(ctx context.Context, container string, anonymous bool) error
}

// referVolumes makes the volumes of a new container, so that nobody removes them before its first start.
func (s *Store) referVolumes(ctx context.Context, r *Record, image runtime.Image) error {
	for _, m := range volume.WithDeclared(r.Request.Spec.Mounts, image.Volumes) {
		if m.Type != mount.TypeVolume {
			continue
		}
		err := s.cfg.Volumes.Refer(ctx, volume.SpecOf(m), r.ID, m.Target)
		if api.KindOf(err) == api.NotFound { // at which the Docker client would pull the image and try again
			err = api.Errorf(api.Invalid, "%w", err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
