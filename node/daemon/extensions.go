package daemon

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/internal/wait"
)

// extensionScan is how often the daemon looks for volume plugins, CSI drivers and CDI devices. On most hosts their
// directories do not exist, so the kernel cannot watch them.
const extensionScan = 5 * time.Second

// extensions is the result of the last search for plugins, drivers and devices.
type extensions struct {
	// outdated requests a search before due.
	outdated atomic.Bool

	mu      sync.Mutex
	due     time.Time
	volumes []string
	csi     swarm.NodeDescription
	devices []string
}

// describeExtensions adds the volume plugins, CSI drivers and CDI devices to the node's description.
func (d *Daemon) describeExtensions(node swarm.NodeDescription) swarm.NodeDescription {
	e := &d.extensions
	e.mu.Lock()
	defer e.mu.Unlock()
	if now := time.Now(); e.outdated.Swap(false) || !now.Before(e.due) {
		var hasPlugins bool
		e.volumes, hasPlugins = d.volumes.ReadyDrivers()
		e.due = wait.NextTick(now, extensionScan)
		if hasPlugins { // nothing announces that a plugin has become ready
			e.due = now
		}
		e.csi = swarm.NodeDescription{}
		d.clusterVolumes.Describe(&e.csi)
		if d.host.Devices != nil {
			e.devices = d.host.Devices()
		}
	}
	for _, name := range e.volumes {
		node.Engine.Plugins = append(node.Engine.Plugins, swarm.PluginDescription{Type: "Volume", Name: name})
	}
	node.Engine.Plugins, node.CSIInfo = append(node.Engine.Plugins, e.csi.Engine.Plugins...), e.csi.CSIInfo
	if d.host.Devices != nil {
		node = api.WithDevices(node, e.devices)
	}
	return node
}
