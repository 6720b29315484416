package containerd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	dockercontainer "github.com/moby/moby/api/types/container"
	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// liveFiles shows a container's files as the container sees them, with its mounts.
func (r *Runtime) liveFiles(at runtime.FilePath) fileView {
	return func(ctx context.Context, use useFiles) error {
		ctx, c, release, err := r.holdResting(r.scope(ctx), at.Container)
		if err != nil {
			return err
		}
		defer release()
		if r.read(c).State != runtime.Running {
			err := r.restingFiles(ctx, c, at, use)
			if cause := context.Cause(ctx); err != nil && errdefs.IsAborted(cause) {
				return cause
			}
			return err
		}
		root, err := r.openRoot(ctx, c)
		if err != nil {
			return err
		}
		defer root.Close()
		excluded, err := kernelMounts(r.read(c).PID)
		if err != nil {
			return fmt.Errorf("list the mounts of container %s: %w", at.Container, err)
		}
		return use(ctx, fileRequest{Excluded: excluded, PID: r.read(c).PID}, root)
	}
}

// openRoot opens the root directory of a running container's first process, below which all of its mounts appear.
func (r *Runtime) openRoot(ctx context.Context, c *container) (*os.File, error) {
	id, pid := c.rec.Spec.ID, r.read(c).PID
	name := fmt.Sprintf("/proc/%d/root", pid)
	fd, err := unix.Open(name, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, runtime.NotRunning(id)
	}
	root := os.NewFile(uintptr(fd), name)
	// If the process still runs now, nobody else had its number when the directory was opened.
	now, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
	if err = errgrpc.ToNative(err); err != nil && !errdefs.IsNotFound(err) {
		return nil, errors.Join(fmt.Errorf("inspect container %s: %w", id, err), root.Close())
	}
	if err != nil || int(now.Process.Pid) != pid || now.Process.Status == task.Status_STOPPED {
		return nil, errors.Join(runtime.NotRunning(id), root.Close())
	}
	return root, nil
}

// kernelFiles are the types of file systems whose files the kernel makes up while they are read.
var kernelFiles = []string{"proc", "sysfs", "cgroup", "cgroup2", "mqueue", "devpts"}

// kernelMounts returns where a process sees such file systems.
func kernelMounts(pid int) (found []string, err error) {
	file, err := os.Open(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	mounts, err := mountinfo.GetMountsFromReader(file, func(m *mountinfo.Info) (skip, stop bool) {
		return !slices.Contains(kernelFiles, m.FSType), false
	})
	for _, m := range mounts {
		found = append(found, m.Mountpoint)
	}
	return found, err
}

// restingFiles shows the files of a container that does not run, with the mounts that the caller has for it.
func (r *Runtime) restingFiles(ctx context.Context, c *container, at runtime.FilePath,
	use useFiles) error {
	spec := r.read(c).Spec
	for _, m := range spec.Mounts {
		target, wanted := path.Clean(m.Target), path.Join("/", at.Path)
		if (wanted == target || strings.HasPrefix(wanted, target+"/")) &&
			!slices.ContainsFunc(at.Mounts, func(o runtime.Mount) bool { return path.Clean(o.Target) == target }) {
			return runtime.Invalid("%s of container %s is mounted only while the container is running: use a running "+
				"container", m.Target, spec.Name)
		}
	}
	if err := r.endTask(ctx, c); err != nil { // until then its file system may be in use
		return err
	}
	rootfs, err := r.client.SnapshotService(r.snapshotter).Mounts(ctx, spec.ID)
	if err != nil {
		return fmt.Errorf("find the file system of container %s: %w", spec.ID, err)
	}
	mounts := slices.Clone(at.Mounts)
	slices.SortStableFunc(mounts, func(a, b runtime.Mount) int {
		return strings.Count(path.Clean(a.Target), "/") - strings.Count(path.Clean(b.Target), "/")
	})
	return mounted(ctx, mount.WithTempMount, rootfs, func(root string) error {
		return use(ctx, fileRequest{Root: root, Mounts: mounts, ReadOnly: spec.ReadOnly}, nil)
	})
}

// mounted calls use with a file system that is mounted by one of containerd's functions, and returns its error as it
// is.
func mounted(ctx context.Context, how func(context.Context, []mount.Mount, func(string) error) error,
	mounts []mount.Mount, use func(root string) error) error {
	var used error
	err := how(ctx, mounts, func(root string) error {
		used = use(root)
		return nil
	})
	return errors.Join(used, err)
}

// ownFiles shows a container's own file system, without its mounts. Nothing can be written there.
func (r *Runtime) ownFiles(id string) fileView {
	return func(ctx context.Context, use useFiles) error {
		if _, err := r.find(id); err != nil {
			return err
		}
		ctx = r.scope(ctx)
		rootfs, err := r.client.SnapshotService(r.snapshotter).Mounts(ctx, id)
		if err != nil {
			return fmt.Errorf("find the file system of container %s: %w", id, err)
		}
		return mounted(ctx, mount.WithReadonlyTempMount, rootfs, func(root string) error {
			return use(ctx, fileRequest{Root: root}, nil)
		})
	}
}

// Changes compares a container's own file system with that of its image.
func (r *Runtime) Changes(ctx context.Context, id string) ([]dockercontainer.FilesystemChange, error) {
	made, err := r.madeFiles(ctx, id)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(r.cfg.execDir(), 0o700); err != nil {
		return nil, fmt.Errorf("create a directory to compare the container with its image: %w", err)
	}
	answer, err := r.askFiles(ctx, func(ctx context.Context, use useFiles) error {
		return r.ownFiles(id)(ctx, func(ctx context.Context, q fileRequest, _ *os.File) error {
			return r.withImageFiles(r.scope(ctx), id, func(image string) error {
				q.Image, q.Scratch, q.MountPoints = image, r.cfg.execDir(), made
				return use(ctx, q, nil)
			})
		})
	}, fileRequest{Action: compare}, nil)
	if err != nil {
		return nil, fmt.Errorf("compare container %s with its image: %w", id, err)
	}
	return answer.Changes, nil
}

// madeFiles returns what was made in the container's own file system before its start: directories and empty files for
// its mounts, and runtime.MarkerFile.
func (r *Runtime) madeFiles(ctx context.Context, id string) (paths []string, err error) {
	if _, err := r.find(id); err != nil {
		return nil, err
	}
	spec, err := r.savedSpec(r.scope(ctx), id)
	if err != nil {
		return nil, err
	}
	paths = []string{runtime.MarkerFile}
	for _, m := range spec.Mounts {
		paths = append(paths, path.Clean(m.Destination))
	}
	return paths, nil
}

// withImageFiles mounts the files that a container had in the beginning.
func (r *Runtime) withImageFiles(ctx context.Context, id string, use func(root string) error) error {
	// The lease protects the view from containerd's garbage collector, and ends with it if the node is killed.
	ctx, release, err := r.withLease(ctx)
	if err != nil {
		return fmt.Errorf("create a lease for the files of the image: %w", err)
	}
	defer release()
	snapshotter, key := r.client.SnapshotService(r.snapshotter), "compare-"+rand.Text()
	info, err := snapshotter.Stat(ctx, id)
	if err != nil {
		return fmt.Errorf("find the file system of the image: %w", err)
	}
	view, err := snapshotter.View(ctx, key, info.Parent)
	if err != nil {
		return fmt.Errorf("open the files of the image: %w", err)
	}
	err = mounted(ctx, mount.WithReadonlyTempMount, view, use)
	return errors.Join(err, snapshotter.Remove(context.WithoutCancel(ctx), key))
}

// DiskUsage returns the size of what a container has written, in bytes.
func (r *Runtime) DiskUsage(ctx context.Context, id string) (int64, error) {
	c, err := r.find(id)
	if err != nil {
		return 0, err
	}
	if r.read(c).NoFiles {
		return 0, nil
	}
	usage, err := r.client.SnapshotService(r.snapshotter).Usage(r.scope(ctx), id)
	if err != nil {
		return 0, fmt.Errorf("get the size of container %s: %w", id, err)
	}
	return usage.Size, nil
}
