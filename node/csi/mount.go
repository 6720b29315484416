package csi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/moby/api/types/volume"

	"shoal/control/api"
)

const (
	// staging is the name of the directory in which a driver mounts a volume for the whole node.
	staging = "staging"
	// mounted is where a driver mounts a volume for a task, below the task's directory. The node makes that directory
	// first, so that it also unmounts what a driver mounts after the node has stopped waiting.
	mounted = "mount"
)

// publishTimeout is how long a task waits until its volume has come to the node.
const publishTimeout = 2 * time.Minute

// taskPath returns where a task has the volume that its container sees at target.
func (s *Store) taskPath(id, task, target string) string {
	sum := sha256.Sum256([]byte(target))
	return filepath.Join(s.volumeDir(id), task+"-"+hex.EncodeToString(sum[:6]), mounted)
}

// Mounted is what a task has of a volume: a directory, or a block device.
type Mounted struct {
	Path  string
	Block bool
}

// Mount mounts a volume for a task. It waits until the managers have published the volume on this node. It may be
// repeated. After an error too the caller calls Unmount.
func (s *Store) Mount(ctx context.Context, id, task, target string, readOnly bool) (Mounted, error) {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	v, told, unlock, err := s.lockPublished(ctx, id)
	if err != nil {
		return Mounted{}, err
	}
	defer unlock()
	d, err := s.drivers.await(ctx, v.Spec.Driver)
	if err != nil {
		return Mounted{}, err
	}
	path := s.taskPath(id, task, target)
	secrets, err := told.driverSecrets(v)
	if err == nil {
		err = s.publish(ctx, d, use{v, path, readOnly, v.Publication(told.nodeID).Context, secrets})
	}
	if err != nil {
		return Mounted{}, fmt.Errorf("volume %s: %w", v.Spec.Name, err)
	}
	return Mounted{path, v.IsBlock()}, nil
}

// use is what a driver must know to mount a volume for a task.
type use struct {
	volume   *api.ClusterVolume
	path     string
	readOnly bool
	// attached is what the controller's driver has told about the volume on this node.
	attached, secrets map[string]string
}

// lockPublished waits until the node may mount the volume. Until unlock is called, the node does not give it back. The
// error tells what has kept the volume back.
func (s *Store) lockPublished(ctx context.Context, id string) (*api.ClusterVolume, assigned, func(), error) {
	for {
		unlock, err := s.lock(ctx, id)
		if err != nil {
			return nil, assigned{}, nil, err
		}
		v, told, renewed := s.volume(id)
		why := awaits(v, told.nodeID)
		if why == "" {
			return v, told, unlock, nil
		}
		unlock()
		select {
		case <-renewed:
		case <-ctx.Done():
			return nil, told, nil, api.Errorf(api.Unavailable, "volume %s is not available on this node yet: %s",
				s.nameOf(id),
				why)
		}
	}
}

// awaits returns why the node may not mount the volume yet, "" if it may. v is nil if the node does not know it.
func awaits(v *api.ClusterVolume, nodeID string) string {
	if v == nil {
		return "the managers have not assigned it to this node"
	}
	p := v.Publication(nodeID)
	switch {
	case p == nil:
		return "it is still attached to another node, or this node's storage driver is unavailable"
	case p.State != volume.StatePublished:
		return cmp.Or(p.Error, "its storage driver has not published it yet")
	}
	return ""
}

// lock lets the caller mount or unmount the volume until it calls unlock.
func (s *Store) lock(ctx context.Context, id string) (unlock func(), err error) {
	if unlock, err = s.locks.Acquire(ctx, id, 1); err != nil {
		return nil, api.Errorf(api.Unavailable, "volume %s is busy: its storage driver has not finished another "+
			"operation", s.nameOf(id))
	}
	return unlock, nil
}

// nameOf returns the volume's name, or its id if this node does not know it.
func (s *Store) nameOf(id string) string {
	if v, _, _ := s.volume(id); v != nil {
		return v.Spec.Name
	}
	return id
}

// publish mounts the volume for the node, if its driver does that, and then at path. Drivers do nothing if they have
// done it before.
func (s *Store) publish(ctx context.Context, d *driver, u use) error {
	stagingPath := ""
	if err := os.MkdirAll(filepath.Dir(u.path), 0o700); err != nil {
		return err
	}
	if d.stages {
		stagingPath = s.stagingPath(u.volume.ID)
		if err := os.MkdirAll(stagingPath, 0o700); err != nil {
			return err
		}
		_, err := d.node.NodeStageVolume(ctx, &spec.NodeStageVolumeRequest{
			VolumeId: u.volume.Info.VolumeID, PublishContext: u.attached, StagingTargetPath: stagingPath,
			VolumeCapability: capability(u.volume, d.nodeCountsWriters), Secrets: u.secrets,
			VolumeContext: u.volume.Info.VolumeContext,
		})
		if err != nil {
			return d.wrap("mount the volume on the node", err)
		}
	}
	_, err := d.node.NodePublishVolume(ctx, &spec.NodePublishVolumeRequest{
		VolumeId: u.volume.Info.VolumeID, VolumeContext: u.volume.Info.VolumeContext, PublishContext: u.attached,
		StagingTargetPath: stagingPath, TargetPath: u.path, Readonly: u.readOnly, Secrets: u.secrets,
		VolumeCapability: capability(u.volume, d.nodeCountsWriters),
	})
	if err != nil {
		return d.wrap("mount the volume for the task", err)
	}
	// A driver in a container may have mounted it where nobody else sees it. The task would write to the node's disk.
	found, err := s.cfg.Kernel.Mounted(u.path)
	if err == nil && u.volume.IsBlock() {
		found, err = isBlockDevice(u.path)
	}
	if err == nil && !found {
		err = fmt.Errorf("the storage driver %s mounted nothing at %s: if the driver runs in a container, bind-mount "+
			"%s at the same path with rshared propagation", d.name, u.path, s.cfg.Dir)
	}
	return err
}

func isBlockDevice(path string) (bool, error) {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&(os.ModeDevice|os.ModeCharDevice) == os.ModeDevice, err
}

// Unmount takes back what a task has mounted. It may be repeated.
func (s *Store) Unmount(ctx context.Context, task string) error {
	dirs, err := filepath.Glob(filepath.Join(s.volumesDir(), "*", task+"-*"))
	if err != nil {
		return err
	}
	var errs []error
	for _, dir := range dirs {
		errs = append(errs, s.unpublish(ctx, filepath.Base(filepath.Dir(dir)), dir))
	}
	return errors.Join(errs...)
}

// unpublish takes back what a task has of a volume in dir.
func (s *Store) unpublish(ctx context.Context, id, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeouts.call)
	defer cancel()
	unlock, err := s.lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	v, told, _ := s.volume(id)
	switch {
	case told.nodeID == "":
		return api.Errorf(api.Unavailable, "this node has not yet received volume %s from the managers", id)
	case v == nil: // it was removed by force
		err = s.takeAway(ctx, filepath.Join(dir, mounted))
		go s.forget(context.WithoutCancel(ctx), id) // waits for the lock
	default:
		err = s.driverUnpublish(ctx, v, filepath.Join(dir, mounted))
	}
	if err != nil {
		return err
	}
	return removeEmpty(dir)
}

func (s *Store) driverUnpublish(ctx context.Context, v *api.ClusterVolume, path string) error {
	d, err := s.drivers.get(v.Spec.Driver)
	if err != nil {
		return err
	}
	_, err = d.node.NodeUnpublishVolume(ctx,
		&spec.NodeUnpublishVolumeRequest{VolumeId: v.Info.VolumeID, TargetPath: path})
	if err != nil {
		return fmt.Errorf("volume %s: %w", v.Spec.Name, d.wrap("unmount the volume from the task", err))
	}
	return removeEmpty(path)
}

// unstage takes the volume back from the node, once no task has it mounted any more.
func (s *Store) unstage(ctx context.Context, d *driver, v *api.ClusterVolume) error {
	unlock, err := s.lock(ctx, v.ID)
	if err != nil {
		return err
	}
	defer unlock()
	if ctx.Err() != nil { // a task came meanwhile, and the managers leave the volume here
		return ctx.Err()
	}
	if tasks := s.tasksWith(v.ID); len(tasks) > 0 {
		return fmt.Errorf("the volume is still mounted for the task %s", tasks[0])
	}
	if d.stages {
		_, err := d.node.NodeUnstageVolume(ctx, &spec.NodeUnstageVolumeRequest{
			VolumeId: v.Info.VolumeID, StagingTargetPath: s.stagingPath(v.ID),
		})
		if err != nil {
			return d.wrap("unmount the volume from the node", err)
		}
	}
	return errors.Join(removeEmpty(s.stagingPath(v.ID)), removeEmpty(s.volumeDir(v.ID)))
}

// tasksWith returns the tasks that have the volume mounted.
func (s *Store) tasksWith(id string) (tasks []string) {
	entries, _ := os.ReadDir(s.volumeDir(id)) // without the directory nobody has it
	for _, e := range entries {
		if task, _, is := strings.Cut(e.Name(), "-"); is {
			tasks = append(tasks, task)
		}
	}
	return tasks
}

// forget unmounts a volume that the managers do not know any more, without its driver. Tasks that still have it come
// first.
func (s *Store) forget(ctx context.Context, id string) {
	unlock, err := s.lock(ctx, id)
	if err != nil {
		return
	}
	defer unlock()
	if v, _, _ := s.volume(id); v != nil || len(s.tasksWith(id)) > 0 {
		return
	}
	err = s.takeAway(ctx, s.stagingPath(id))
	if err == nil {
		err = removeEmpty(s.volumeDir(id))
	}
	if err != nil && ctx.Err() == nil {
		s.cfg.Logger.Warn("failed to clean up a removed volume", "volume", id, "error", err)
	}
}

// Clear unmounts everything without asking drivers, once the node has left its cluster and its tasks are gone.
func (s *Store) Clear(ctx context.Context) error {
	s.mu.Lock()
	s.assigned, s.base = assigned{}, nil
	clear(s.results)
	s.mu.Unlock()
	var errs []error
	for _, pattern := range []string{"*/*-*/" + mounted, "*/*-*", "*/" + staging, "*"} { // from the inside out
		paths, err := filepath.Glob(filepath.Join(s.volumesDir(), pattern))
		errs = append(errs, err)
		for _, path := range paths {
			errs = append(errs, s.takeAway(ctx, path))
		}
	}
	return errors.Join(errs...)
}

// takeAway removes all mounts at the path, and the path itself.
func (s *Store) takeAway(ctx context.Context, path string) error {
	for {
		mounted, err := s.cfg.Kernel.Mounted(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if !mounted {
			return removeEmpty(path)
		}
		if err := s.cfg.Kernel.Unmount(ctx, path); err != nil {
			return err
		}
	}
}

// removeEmpty removes a directory that nothing is mounted on and that is empty, or the file on which a block device was
// mounted. It never removes data.
func removeEmpty(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
