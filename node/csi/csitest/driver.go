// Package csitest provides a small CSI driver for tests. Its volumes are local directories. Like a real driver, it
// rejects calls in the wrong order, unknown volumes, and attaching a disk to two nodes. The driver is itself tested
// with the CSI test suite.
package csitest

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Mounter makes the driver's mounts.
type Mounter interface {
	// Bind shows the directory source at target, which exists.
	Bind(source, target string, readOnly bool) error
	// Attach makes a block device of a file, and shows it at the file target.
	Attach(image, target string) error
	// Unbind takes either back. It returns nil if nothing is mounted there.
	Unbind(target string) error
}

// Driver has the controller's and the nodes' service. Drivers of several nodes share a Storage.
type Driver struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer
	*Storage
	NodeID  string
	Mounter Mounter
	// Segments are the driver's topology of this node, nil if the driver has none.
	Segments map[string]string
	// CountsWriters is set if the driver wants to hear whether a volume on one node has one writer or several. Unlike
	// real ones it then refuses calls that leave that open.
	CountsWriters bool
	// Fail, if not nil, may return an error for a call before that does anything. method is like CreateVolume.
	Fail func(method string) error
	// Change, if not nil, may change an answer before it is sent.
	Change func(method string, answer any)
}

// Storage is what the drivers of all nodes reach.
type Storage struct {
	// Dir holds a directory for each volume.
	Dir string
	// Nodes are the ids of the nodes with a driver.
	Nodes []string

	mu      sync.Mutex
	volumes map[string]*stored
}

// stored is a volume. Its id is its name.
type stored struct {
	bytes int64
	multi bool
	// nodes has the nodes that the volume is attached to.
	nodes map[string]bool
	// secrets are those that came with the first call.
	secrets map[string]string
}

// Volumes returns the names of the volumes.
func (s *Storage) Volumes() (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.volumes {
		names = append(names, name)
	}
	return names
}

// AttachedTo returns the nodes that have the volume.
func (s *Storage) AttachedTo(name string) (nodes []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.volumes[name]; v != nil {
		for node := range v.nodes {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// Secret returns what the driver got under a key when it made the volume.
func (s *Storage) Secret(name, key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.volumes[name]; v != nil {
		return v.secrets[key]
	}
	return ""
}

// Serve answers on a unix socket until stop is called.
func (d *Driver) Serve(socket string) (stop func(), err error) {
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(d.intercept))
	csi.RegisterIdentityServer(server, d)
	csi.RegisterControllerServer(server, d)
	csi.RegisterNodeServer(server, d)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l) // ends with stop
	}()
	return func() { server.Stop(); <-done }, nil
}

func (d *Driver) intercept(ctx context.Context, request any, info *grpc.UnaryServerInfo,
	handler grpc.UnaryHandler) (any, error) {
	method := filepath.Base(info.FullMethod)
	if d.Fail != nil {
		if err := d.Fail(method); err != nil {
			return nil, err
		}
	}
	answer, err := handler(ctx, request)
	if err == nil && d.Change != nil {
		d.Change(method, answer)
	}
	return answer, err
}

// required refuses a call without one of its arguments.
func required(arguments ...string) error {
	for _, a := range arguments {
		if a == "" {
			return status.Error(codes.InvalidArgument, "an argument is missing")
		}
	}
	return nil
}

// GetPluginInfo implements csi.IdentityServer.
func (d *Driver) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: "directory.csi.test", VendorVersion: "1"}, nil
}

// GetPluginCapabilities implements csi.IdentityServer.
func (d *Driver) GetPluginCapabilities(context.Context,
	*csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	service := func(kind csi.PluginCapability_Service_Type) *csi.PluginCapability {
		return &csi.PluginCapability{
			Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: kind}},
		}
	}
	out := []*csi.PluginCapability{service(csi.PluginCapability_Service_CONTROLLER_SERVICE)}
	if d.Segments != nil {
		out = append(out, service(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS))
	}
	return &csi.GetPluginCapabilitiesResponse{Capabilities: out}, nil
}

// Probe implements csi.IdentityServer.
func (d *Driver) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{Ready: wrapperspb.Bool(true)}, nil
}

func (s *Storage) path(name string) string { return filepath.Join(s.Dir, name) }

// find returns a volume. The caller holds mu.
func (s *Storage) find(id string) (*stored, error) {
	if v := s.volumes[id]; v != nil {
		return v, nil
	}
	return nil, status.Errorf(codes.NotFound, "there is no volume %s", id)
}

func (s *Storage) make(name string, v *stored) error {
	if s.volumes == nil {
		s.volumes = map[string]*stored{}
	}
	err := os.MkdirAll(s.path(name), 0o755)
	if err == nil {
		err = os.Chmod(s.path(name), 0o777) // for tasks of any user
	}
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	v.nodes = map[string]bool{}
	s.volumes[name] = v
	return nil
}
