package volume

import (
	"fmt"
	"os"
	"path"
	"strings"

	"github.com/containerd/continuity/fs"
	"github.com/distribution/reference"

	"shoal/control/api"
)

// Installed is a volume plugin that the node runs in a container of its own.
type Installed struct {
	// Name has a tag, such as vieux/sshfs:latest.
	Name    string
	Enabled bool
	// Socket is the path on the node at which the plugin answers.
	Socket string
	// RootFS is the plugin's file system on the node.
	RootFS string
	// Propagated is the directory of the plugin whose mounts appear on the node, below PropagatedDir. It is "" if there
	// is none.
	Propagated, PropagatedDir string
}

// locate returns where the node has a path of the plugin: a directory of the node, and the rest of the path below it.
func (i *Installed) locate(inside string) (dir, rest string) {
	inside = path.Clean("/" + inside)
	if i.Propagated != "" {
		propagated := path.Clean("/" + i.Propagated)
		if rest, below := strings.CutPrefix(inside+"/", strings.TrimSuffix(propagated, "/")+"/"); below {
			return i.PropagatedDir, rest
		}
	}
	return i.RootFS, inside
}

// resolve returns the path on the node of what the plugin has at a path. Symbolic links cannot lead out of the plugin's
// directories.
func (i *Installed) resolve(inside string) (string, error) {
	dir, rest := i.locate(inside)
	found, err := fs.RootPath(dir, rest)
	if err != nil {
		return "", fmt.Errorf("find %s of plugin %s on the node: %w", inside, i.Name, err)
	}
	return found, nil
}

// lookUp returns the installed plugin that users mean by a name, nil if there is none. They may leave out the tag
// latest.
func (p *plugins) lookUp(name string) *Installed {
	named, err := reference.ParseNormalizedNamed(name)
	if err != nil || name == api.LocalVolumeDriver {
		return nil
	}
	full := reference.FamiliarString(reference.TagNameOnly(named))
	for _, own := range p.installed() {
		if own.Name == full {
			return &own
		}
	}
	return nil
}

// fullName returns the name of a driver with its tag, if it is an installed plugin.
func (p *plugins) fullName(name string) string {
	if own := p.lookUp(name); own != nil {
		return own.Name
	}
	return name
}

// openInstalled returns the client of an installed plugin.
func (p *plugins) openInstalled(own *Installed) (driver, error) {
	if !own.Enabled {
		return nil, api.Errorf(api.Conflict, "error looking up volume plugin %s: plugin %s found but disabled",
			own.Name, own.Name)
	}
	info, err := os.Stat(own.Socket)
	if err != nil {
		return nil, api.Errorf(api.Unavailable, "volume plugin %s is not running: %w", own.Name, err)
	}
	return p.open(own.Name, own.Socket, info, own)
}
