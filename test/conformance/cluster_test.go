//go:build lab

package conformance

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"shoal/node/csi/csitest"
)

// csidriver NAME [DELAY] starts a storage driver on every host of the lab. Its volumes are directories below disks in
// the script's own one. It takes DELAY to make a volume, and to attach it to a node.
func (s scripts) csidriver(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 1 || len(args) > 2 {
		ts.Fatalf("usage: csidriver NAME [DELAY]")
	}
	var delay time.Duration
	if len(args) == 2 {
		var err error
		delay, err = time.ParseDuration(args[1])
		ts.Check(err)
	}
	storage := &csitest.Storage{Dir: ts.MkAbs("disks")}
	for _, h := range s.lab.Hosts() {
		storage.Nodes = append(storage.Nodes, h.Name)
	}
	work := func(method string) error {
		if method == "CreateVolume" || method == "ControllerPublishVolume" {
			time.Sleep(delay)
		}
		return nil
	}
	for _, h := range s.lab.Hosts() {
		d := &csitest.Driver{Storage: storage, NodeID: h.Name, Mounter: csitest.Machine{}, Fail: work}
		socket := filepath.Join(h.Dir, "exec", "csi", args[0]+".sock")
		ts.Check(os.MkdirAll(filepath.Dir(socket), 0o700))
		_ = os.Remove(socket) // of a test that was killed
		stop, err := d.Serve(socket)
		ts.Check(err)
		ts.Defer(stop)
	}
}

// leader sets LEADER to the host that leads the managers and OTHER to another one, which docker and netctl then ask.
func (s scripts) leader(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 0 {
		ts.Fatalf("usage: leader")
	}
	leader, err := s.lab.Leader(context.Background())
	ts.Check(err)
	ts.Setenv("LEADER", leader.Name)
	for _, h := range s.lab.Hosts() {
		if h.Name != leader.Name {
			ts.Setenv("OTHER", h.Name)
			ts.Setenv("DOCKER_HOST", "unix://"+h.Socket)
			return
		}
	}
}

// power off HOST is a power cut of a host. power on starts all hosts again, and waits until they are ready.
func (s scripts) power(ts *testscript.TestScript, neg bool, args []string) {
	switch {
	case !neg && len(args) == 2 && args[0] == "off":
		h, err := s.lab.Host(args[1])
		ts.Check(err)
		ts.Check(s.lab.PowerCut(context.Background(), h))
	case !neg && len(args) == 1 && args[0] == "on":
		ts.Check(s.lab.Heal(context.Background()))
	default:
		ts.Fatalf("usage: power off HOST, or power on")
	}
}
