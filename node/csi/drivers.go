package csi

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
)

const (
	socketSuffix = ".sock"
	// driversMax is how many drivers a node has at most; further sockets are left alone.
	driversMax = 16
)

// driverName is what the managers accept in a node's description.
var driverName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]*$`)

// drivers finds the node's storage drivers by their sockets.
type drivers struct {
	dir      string
	timeouts timeouts
	log      *slog.Logger
	changed  func()

	mu     sync.Mutex
	byName map[string]*socket
}

// socket is a driver's socket as it was found. A driver that starts again makes a new one.
type socket struct {
	file   os.FileInfo
	driver *driver   // nil until the driver has told what it can do
	err    error     // why it cannot be used now
	asking bool      // it is being asked
	asked  time.Time // when it was asked last
}

// ready returns the driver, nil if it cannot be used now. s may be nil.
func (s *socket) ready() *driver {
	if s == nil || s.err != nil {
		return nil
	}
	return s.driver
}

// close ends the connection. s may be nil.
func (s *socket) close() {
	if s != nil && s.driver != nil {
		_ = s.driver.conn.Close() // calls that are under way fail, and are repeated
	}
}

// all returns the drivers that can be used, by name. It does not wait: it has them asked in the background, those that
// have just come and, now and then, whether the others still work.
func (d *drivers) all() (ready []*driver) {
	d.mu.Lock()
	defer d.mu.Unlock()
	found := d.sockets()
	for name, file := range found {
		s := d.byName[name]
		if s == nil || !os.SameFile(s.file, file) || !s.file.ModTime().Equal(file.ModTime()) {
			s.close()
			s = &socket{file: file}
			d.byName[name] = s
		}
		if !s.asking && time.Since(s.asked) > d.timeouts.pause {
			s.asking = true
			go d.ask(name, s, s.driver)
		}
		if usable := s.ready(); usable != nil {
			ready = append(ready, usable)
		}
	}
	for name, s := range d.byName {
		if found[name] == nil {
			s.close()
			delete(d.byName, name)
		}
	}
	slices.SortFunc(ready, func(a, b *driver) int { return strings.Compare(a.name, b.name) })
	return ready
}

// sockets returns the sockets in the directory by the names of their drivers.
func (d *drivers) sockets() map[string]os.FileInfo {
	found := map[string]os.FileInfo{}
	entries, _ := os.ReadDir(d.dir) // without the directory there is no driver
	for _, e := range entries {
		name, is := strings.CutSuffix(e.Name(), socketSuffix)
		file, err := e.Info()
		is = is && err == nil && file.Mode()&os.ModeSocket != 0
		if is && driverName.MatchString(name) && len(found) < driversMax {
			found[name] = file
		}
	}
	return found
}

// ask finds out what a driver can do, or whether one that has told before still works.
func (d *drivers) ask(name string, s *socket, known *driver) {
	ctx, cancel := context.WithTimeout(context.Background(), d.timeouts.probe)
	defer cancel()
	found, err := known, error(nil)
	if known == nil {
		found, err = connect(ctx, name, filepath.Join(d.dir, name+socketSuffix))
	} else {
		err = known.alive(ctx)
	}
	d.mu.Lock()
	before := s.ready()
	if err != nil && (s.err == nil || s.err.Error() != err.Error()) {
		d.log.Warn("failed to connect to a storage driver", "driver", name, "error", err)
	}
	replaced := d.byName[name] != s
	s.driver, s.err, s.asking, s.asked = found, err, false, time.Now()
	if replaced { // by another socket, meanwhile
		s.close()
	}
	differs := !replaced && before != s.ready()
	d.mu.Unlock()
	if differs {
		d.changed()
	}
}

// get returns a driver by its name.
func (d *drivers) get(name string) (*driver, error) {
	d.all()
	d.mu.Lock()
	defer d.mu.Unlock()
	if found := d.byName[name].ready(); found != nil {
		return found, nil
	}
	if s := d.byName[name]; s != nil && s.err != nil {
		return nil, s.err
	}
	return nil, api.Errorf(api.Unavailable, "storage driver %s is not available on this node: nothing is listening "+
		"at %s", name, filepath.Join(d.dir, name+socketSuffix))
}

// await returns a driver by its name, and waits for one that starts or restarts beside the node.
func (d *drivers) await(ctx context.Context, name string) (found *driver, err error) {
	err = wait.Retry(ctx, d.timeouts.start, func(error) bool { return true }, func() error {
		found, err = d.get(name)
		return err
	})
	return found, err
}

// describe adds the drivers to the node's description.
func (d *drivers) describe(node *swarm.NodeDescription) {
	for _, found := range d.all() {
		if found.info != nil {
			node.CSIInfo = append(node.CSIInfo, *found.info)
			node.Engine.Plugins = append(node.Engine.Plugins,
				swarm.PluginDescription{Type: api.PluginCSINode, Name: found.name})
		}
		if found.controls {
			node.Engine.Plugins = append(node.Engine.Plugins,
				swarm.PluginDescription{Type: api.PluginCSIController, Name: found.name})
		}
	}
}
