package runtime

import (
	"context"
	"io"
	"os"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/plugin"

	"shoal/control/api"
)

// Plugins gets Docker's plugins from registries. A plugin is an image with a configuration of another form. It never
// becomes an image of the node. auth is as in Runtime.EnsureImage.
type Plugins interface {
	// FindPlugin returns the plugin that a registry has under a name.
	FindPlugin(ctx context.Context, ref, auth string) (Plugin, error)
	// PullPlugin is FindPlugin, and writes the files of the plugin into a directory. After an error the directory may
	// have a part of the files.
	PullPlugin(ctx context.Context, pull PluginPull) (Plugin, error)
}

// PluginPull says which plugin to pull, and where to.
type PluginPull struct {
	Ref, Auth string
	// Dir is the directory for the plugin's files.
	Dir string
	// Accept decides about the plugin before any of its files is downloaded. Its error ends the pull.
	Accept func(*plugin.Config) error
	// Progress gets JSON lines in the format of docker pull.
	Progress io.Writer
}

// MaxPluginBytes bounds the files of a plugin. The largest that people use have about 1 GB.
const MaxPluginBytes = 8 << 30

// Plugin is a plugin in a registry.
type Plugin struct {
	Config plugin.Config
	Digest string // sha256:… of the manifest
}

// PluginLabel marks the containers of plugins. They are neither a user's nor a service's.
const PluginLabel = "shoal.plugin"

// NotPlugin is the error for an image that is no plugin.
func NotPlugin(ref, why string) error {
	return classify(api.Invalid, errdefs.ErrInvalidArgument, "%s is not a plugin: %s", ref, why)
}

// PluginTooLarge is the error for a plugin with more files than a node accepts.
func PluginTooLarge(ref string) error {
	return classify(api.Invalid, errdefs.ErrInvalidArgument, "the files of plugin %s exceed the limit of %d GiB",
		ref, MaxPluginBytes>>30)
}

// Access lets a container use more of its node than others may.
type Access struct {
	// HostPID and HostIPC give the container the node's processes, and the node's shared memory.
	HostPID, HostIPC bool `json:",omitempty"`
	// NewNetwork gives the container a network namespace of its own, which has the loopback link only.
	NewNetwork bool `json:",omitempty"`
	// Devices are paths of devices, which the container has at the same paths. AllDevices lets it use every device that
	// it finds or makes.
	Devices    []string `json:",omitempty"`
	AllDevices bool     `json:",omitempty"`
}

// validateRootFS checks that a container has either an image or a file system of its own.
func (c *Container) validateRootFS() error {
	if c.RootFS == "" {
		return nil
	}
	if c.Image != "" {
		return Invalid("a container cannot use both an image and a directory as its root file system")
	}
	if info, err := os.Stat(c.RootFS); err != nil || !info.IsDir() {
		return Invalid("the container's root file system is not a directory: %s", c.RootFS)
	}
	return nil
}
