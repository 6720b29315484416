//go:build lab

package conformance

import (
	"errors"
	"net"
	"os"
	"path/filepath"

	"github.com/docker/go-plugins-helpers/volume"
	"github.com/rogpeppe/go-internal/testscript"
)

// volumeplugin NAME starts a volume plugin on docker's own helper library. Its volumes are directories below shelf in
// the script's own one. All hosts of the lab find it, for it is where Docker looks for plugins.
func volumeplugin(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: volumeplugin NAME")
	}
	const sockets = "/run/docker/plugins"
	ts.Check(os.MkdirAll(sockets, 0o755))
	path := filepath.Join(sockets, args[0]+".sock")
	_ = os.Remove(path) // of a test that was killed
	l, err := net.Listen("unix", path)
	ts.Check(err)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = volume.NewHandler(&shelf{dir: ts.MkAbs("shelf")}).Serve(l) // it ends with the listener
	}()
	ts.Defer(func() {
		l.Close()
		<-ended
		_ = os.Remove(sockets) // others may have plugins there
		_ = os.Remove(filepath.Dir(sockets))
	})
}

type shelf struct{ dir string }

func (s *shelf) path(name string) string { return filepath.Join(s.dir, filepath.Base(name)) }

func (s *shelf) Create(r *volume.CreateRequest) error { return os.MkdirAll(s.path(r.Name), 0o755) }

func (s *shelf) Remove(r *volume.RemoveRequest) error { return os.RemoveAll(s.path(r.Name)) }

func (s *shelf) List() (*volume.ListResponse, error) {
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	r := &volume.ListResponse{}
	for _, e := range entries {
		r.Volumes = append(r.Volumes, &volume.Volume{Name: e.Name(), Mountpoint: s.path(e.Name())})
	}
	return r, err
}

func (s *shelf) Get(r *volume.GetRequest) (*volume.GetResponse, error) {
	_, err := os.Stat(s.path(r.Name))
	return &volume.GetResponse{Volume: &volume.Volume{Name: r.Name, Mountpoint: s.path(r.Name)}}, err
}

func (s *shelf) Path(r *volume.PathRequest) (*volume.PathResponse, error) {
	return &volume.PathResponse{Mountpoint: s.path(r.Name)}, nil
}

func (s *shelf) Mount(r *volume.MountRequest) (*volume.MountResponse, error) {
	return &volume.MountResponse{Mountpoint: s.path(r.Name)}, nil
}

func (*shelf) Unmount(*volume.UnmountRequest) error { return nil }

func (*shelf) Capabilities() *volume.CapabilitiesResponse {
	return &volume.CapabilitiesResponse{Capabilities: volume.Capability{Scope: "global"}}
}
