package containerd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"shoal/node/runtime"
)

// setNamespaces gives the container those namespaces of the node that it asks for. joinOthers adds those of other
// containers.
func setNamespaces(s *specs.Spec, c *runtime.Container) {
	ofNode := map[specs.LinuxNamespaceType]bool{
		specs.PIDNamespace: c.PIDMode.IsHost(), specs.IPCNamespace: c.IPCMode.IsHost(),
		specs.UTSNamespace: c.UTSMode.IsHost(),
	}
	s.Linux.Namespaces = slices.DeleteFunc(s.Linux.Namespaces,
		func(ns specs.LinuxNamespace) bool { return ofNode[ns.Type] })
	if !c.UTSMode.IsHost() {
		s.Hostname = c.Hostname
	}
	if _, set := s.Linux.Sysctl["kernel.domainname"]; !set && c.Domainname != "" {
		s.Linux.Sysctl["kernel.domainname"] = c.Domainname // runc before 1.2 ignores the field for it
	}
}

// shmOptions are the options of the file system at /dev/shm, without its flags.
func shmOptions(c *runtime.Container) string {
	return fmt.Sprintf("mode=1777,size=%d", cmp.Or(c.ShmBytes, runtime.DefaultShmBytes))
}

// hasDefaultShm reports whether a container asks for nothing special at /dev/shm.
func hasDefaultShm(c *runtime.Container) bool {
	return c.ShmBytes == 0 && !c.SharesIPC() && !c.IPCMode.IsNone()
}

// shmMounts returns what replaces the default mount at /dev/shm, unless the container has mounted something there.
func (c *Config) shmMounts(spec *runtime.Container) []specs.Mount {
	m := specs.Mount{Destination: runtime.ShmPath, Type: "bind", Options: []string{"rbind", "rprivate"}}
	switch mode := spec.IPCMode; {
	case hasDefaultShm(spec) || mode.IsNone() || spec.MountAt(runtime.ShmPath) != nil:
		return nil
	case mode.IsHost():
		m.Source = runtime.ShmPath
	case mode.IsShareable():
		m.Source = c.shmDir(spec.ID)
	case mode.IsContainer(): // joinOthers sets the source
	default:
		m.Type, m.Source, m.Options = "tmpfs", "shm", []string{"nosuid", "noexec", "nodev", shmOptions(spec)}
	}
	return []specs.Mount{m}
}

// shmDir is where the node has the /dev/shm of a container whose IPC namespace others may join. A mount inside one
// container cannot be mounted into another.
func (c *Config) shmDir(id string) string { return filepath.Join(c.MemoryDir, id, "shm") }

// mountShm mounts an empty /dev/shm for a container whose IPC namespace others may join.
func (r *Runtime) mountShm(c *runtime.Container) error {
	if !c.IPCMode.IsShareable() || c.MountAt(runtime.ShmPath) != nil {
		return nil
	}
	dir := r.cfg.shmDir(c.ID)
	if err := errors.Join(r.mountMemory(), r.cfg.unmountShm(c.ID)); err != nil {
		return err
	}
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		err = unix.Mount("shm", dir, "tmpfs", unix.MS_NOSUID|unix.MS_NOEXEC|unix.MS_NODEV, shmOptions(c))
	}
	if err != nil {
		return fmt.Errorf("mount the container's shared memory at %s: %w", dir, err)
	}
	return nil
}

// unmountShm takes back what mountShm has mounted, if anything. Containers that have joined keep the files.
func (c *Config) unmountShm(id string) error {
	dir := c.shmDir(id)
	if _, err := os.Lstat(dir); err != nil {
		return nil //nolint:nilerr // most containers have none
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("unmount the shared memory of container %s: %w", id, err)
	}
	return nil
}

// joinOthers writes the namespaces of other containers into the specification of one that is about to start. It returns
// the processes through which runc finds them, by the ids of their containers.
func (r *Runtime) joinOthers(ctx context.Context, c *runtime.Container) (pids map[string]int, err error) {
	pids = map[string]int{}
	err = c.CheckJoin(func(id string) (runtime.Container, bool) {
		other, err := r.find(id)
		if err != nil {
			return runtime.Container{}, false
		}
		rec := r.read(other)
		pids[id] = rec.PID
		return rec.Spec, rec.State == runtime.Running
	})
	if err != nil || len(pids) == 0 {
		return nil, err
	}
	s, err := r.savedSpec(ctx, c.ID)
	if err != nil {
		return nil, err
	}
	owners := map[specs.LinuxNamespaceType]string{
		specs.PIDNamespace: c.PIDMode.Container(), specs.IPCNamespace: c.IPCMode.Container(),
	}
	for i, ns := range s.Linux.Namespaces {
		if owner := owners[ns.Type]; owner != "" {
			s.Linux.Namespaces[i].Path = fmt.Sprintf("/proc/%d/ns/%s", pids[owner], ns.Type)
		}
	}
	if c.IPCMode.IsContainer() && c.MountAt(runtime.ShmPath) == nil {
		other, err := r.savedSpec(ctx, c.IPCMode.Container())
		if err != nil {
			return nil, err
		}
		own, its := shmOf(s), shmOf(other)
		if own == nil || its == nil || its.Type != "bind" {
			return nil, runtime.Invalid("--ipc: container %s has its own tmpfs at %s, which cannot be shared: "+
				"re-create that container without the tmpfs", c.IPCMode.Container(), runtime.ShmPath)
		}
		own.Source = its.Source
	}
	raw, err := typeurl.MarshalAny(s)
	if err == nil {
		_, err = r.client.ContainerService().Update(ctx, containers.Container{ID: c.ID, Spec: raw}, "spec")
	}
	if err != nil {
		return nil, fmt.Errorf("set the container's namespaces in containerd: %w", err)
	}
	return pids, nil
}

func shmOf(s *specs.Spec) *specs.Mount {
	for i := range s.Mounts {
		if s.Mounts[i].Destination == runtime.ShmPath {
			return &s.Mounts[i]
		}
	}
	return nil
}

// checkJoined returns an error unless the processes of joinOthers still run. Then no other process had one of their
// numbers when runc opened the namespaces.
func (r *Runtime) checkJoined(ctx context.Context, pids map[string]int) error {
	for id, pid := range pids {
		now, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
		if err != nil || int(now.Process.Pid) != pid || now.Process.Status == task.Status_STOPPED {
			return errors.Join(runtime.Invalid("container %s exited while its namespace was being joined: start it "+
				"first", id),
				err)
		}
	}
	return nil
}
