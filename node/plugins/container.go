package plugins

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/node/runtime"
)

// socketTarget is where a plugin makes its socket, in its container.
const socketTarget = "/run/docker/plugins"

// maxSocketPath is the longest path that a socket can have, in bytes (unix(7)).
const maxSocketPath = 107

// launch starts a plugin in a new container.
func (s *Store) launch(ctx context.Context, r *record) error {
	if err := s.cfg.Runtime.Remove(ctx, r.ID); err != nil {
		return err
	}
	// The file systems that an earlier process has served are dead. They would be in the way of new ones.
	dead, err := s.cfg.Kernel.ServedBelow(s.dir(r.ID))
	for _, path := range dead {
		err = errors.Join(err, s.cfg.Kernel.Unmount(s.ctx, path))
	}
	if err != nil {
		return err
	}
	spec, err := s.container(r)
	if err != nil {
		return err
	}
	if err := s.prepare(ctx, r, spec.Mounts); err != nil {
		return err
	}
	if err := s.cfg.Runtime.Create(ctx, spec); err != nil {
		return err
	}
	_, err = s.cfg.Runtime.Start(ctx, r.ID)
	return err
}

// prepare makes the directories that a plugin has mounted.
func (s *Store) prepare(ctx context.Context, r *record, mounts []runtime.Mount) error {
	if err := removeAll(s.socketDir(r)); err != nil { // it may have the socket of a dead process
		return err
	}
	for _, m := range mounts {
		if m.Type != "bind" || !s.makes(m.Source) {
			continue
		}
		if err := os.MkdirAll(m.Source, 0o755); err != nil {
			return fmt.Errorf("create the directory to mount at %s: %w", m.Target, err)
		}
	}
	if r.Config.PropagatedMount == "" {
		return nil
	}
	// Only the mounts below a shared mount appear on the node.
	dir := filepath.Join(s.dir(r.ID), propagatedDir)
	if mounted, err := s.cfg.Kernel.Mounted(dir); mounted || err != nil {
		return err
	}
	if err := s.cfg.Kernel.Mount(ctx, dir, dir, "none", "bind,rshared"); err != nil {
		return fmt.Errorf("share %s with the plugin: %w", dir, err)
	}
	return nil
}

// dockerDir is the directory in which Docker keeps its state. Some plugins keep theirs in it, and expect it.
const dockerDir = "/var/lib/docker"

// makes reports whether the node makes a directory that a plugin has mounted, if it is missing. A missing one that a
// user has named may be a mistake, and is refused when the container is created.
func (s *Store) makes(source string) bool {
	return slices.ContainsFunc([]string{s.cfg.Dir, s.cfg.SocketDir, dockerDir}, func(dir string) bool {
		return strings.HasPrefix(filepath.Clean(source), dir+"/")
	})
}

// container returns the specification of a plugin's container. As in Docker, the plugin runs as root without a filter
// of system calls, and has either the node's network or none.
func (s *Store) container(r *record) (runtime.Container, error) {
	c := &r.Config
	spec := runtime.Container{
		ID: r.ID, Name: r.ID, RootFS: s.rootfs(r), Labels: map[string]string{runtime.PluginLabel: r.Name},
		Entrypoint: c.Entrypoint, Args: r.Settings.Args, WorkingDir: c.WorkDir,
		Env:    append([]string{"HOSTNAME"}, r.Settings.Env...), // without the variable, for the name is the node's
		CapAdd: c.Linux.Capabilities, SeccompUnconfined: true, AppArmorUnconfined: true,
		LogPath: s.logPath(r), LogLimits: logLimits,
		Access: &runtime.Access{
			HostPID: c.PidHost, HostIPC: c.IpcHost, NewNetwork: c.Network.Type != "host",
			AllDevices: c.Linux.AllowAllDevices,
		},
		Mounts: []runtime.Mount{{Type: "bind", Source: s.socketDir(r), Target: socketTarget}},
	}
	if socket := s.socket(r); len(socket) > maxSocketPath {
		return spec, api.Errorf(api.Invalid, "the plugin's socket path is longer than %d bytes: %s",
			maxSocketPath, socket)
	}
	for _, d := range r.Settings.Devices {
		if d.Path == nil || *d.Path == "" {
			return spec, api.Errorf(api.Invalid, "device %s has no path: set it with docker plugin set %s "+
				"%s.path=/dev/…", d.Name, r.Name, d.Name)
		}
		spec.Access.Devices = append(spec.Access.Devices, *d.Path)
	}
	for _, configured := range r.Settings.Mounts {
		m, err := mountOf(configured)
		if err != nil {
			return spec, err
		}
		if m.Type == "tmpfs" || m.Source != "" { // one without a source is for users who set it
			spec.Mounts = append(spec.Mounts, m)
		}
	}
	if c.PropagatedMount != "" {
		spec.Mounts = append(spec.Mounts, runtime.Mount{
			Type: "bind", Source: filepath.Join(s.dir(r.ID), propagatedDir), Target: c.PropagatedMount,
			Propagation: "rshared",
		})
	}
	if c.Network.Type != "" {
		spec.Mounts = append(spec.Mounts, hostFiles(&spec)...)
	}
	return spec, nil
}

// hostFiles returns the node's files about names that the plugin does not mount itself.
func hostFiles(spec *runtime.Container) (mounts []runtime.Mount) {
	for _, path := range []string{"/etc/hosts", "/etc/resolv.conf"} {
		if _, err := os.Stat(path); err == nil && spec.MountAt(path) == nil {
			mounts = append(mounts, runtime.Mount{Type: "bind", Source: path, Target: path, ReadOnly: true})
		}
	}
	return mounts
}

func removeAll(dir string) error {
	if err := os.RemoveAll(dir); err != nil {
		return fmt.Errorf("remove the socket of a plugin: %w", err)
	}
	return nil
}
