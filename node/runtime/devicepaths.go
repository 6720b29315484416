package runtime

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/control/api/labels"
)

const (
	// maxInventoryPaths and maxInventoryBytes keep a node's report below the size that managers accept. Further paths
	// are omitted from the largest groups, such as /dev/disk.
	maxInventoryPaths = 1000
	maxInventoryBytes = 32 << 10
	// inventoryLifetime bounds the age of a scan, because inotify reports neither mounts nor the targets of links.
	inventoryLifetime = 10 * time.Minute
	// unwatchedLifetime applies instead if inotify has failed, for example at the limit of its instances.
	unwatchedLifetime = 2 * time.Second
)

// DeviceInventory lists the devices that a node offers to services by path.
type DeviceInventory struct {
	// Dir is the directory of the devices.
	Dir string

	scanMu  sync.Mutex
	scanned time.Time
	paths   []string
	watch   dirWatch
}

// Paths returns the devices below Dir. The caller must not modify the result.
func (i *DeviceInventory) Paths() []string {
	i.scanMu.Lock()
	defer i.scanMu.Unlock()
	changed, known := i.watch.changed()
	if age := time.Since(i.scanned); changed || age > inventoryLifetime || !known && age > unwatchedLifetime {
		i.watch.reset()
		include := func(path string) bool { return labels.IsDevicePath("/dev" + strings.TrimPrefix(path, i.Dir)) }
		i.paths, i.scanned = limitInventory(findDevices(i.Dir, include, i.watch.add)), time.Now()
	}
	return i.paths
}

// FindDevices returns the devices and the links to devices below dir. It skips the paths that include rejects.
func FindDevices(dir string, include func(path string) bool) []string {
	return findDevices(dir, include, func(string) {})
}

// findDevices calls beforeRead for each directory.
func findDevices(dir string, include func(path string) bool, beforeRead func(dir string)) (paths []string) {
	beforeRead(dir)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // the directory disappears when its last device is unplugged
	}
	for _, entry := range entries {
		switch path := filepath.Join(dir, entry.Name()); {
		case !include(path):
		case entry.IsDir():
			paths = append(paths, findDevices(path, include, beforeRead)...)
		default:
			if info, err := os.Stat(path); err == nil && info.Mode()&os.ModeDevice != 0 {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// limitInventory drops paths from the largest families of similar names first, so that a server's many disks or CPUs do
// not displace its only /dev/net/tun.
func limitInventory(paths []string) []string {
	members, rank := map[string]int{}, map[string]int{}
	for _, path := range paths {
		family, _, _ := strings.Cut(strings.TrimPrefix(path, "/dev/"), "/")
		family = strings.TrimRight(family, "0123456789")
		members[family]++
		rank[path] = members[family]
	}
	slices.SortStableFunc(paths, func(a, b string) int { return rank[a] - rank[b] })
	size := 0
	for i, path := range paths {
		encoded, err := json.Marshal(path)
		size += len(encoded) + len(",")
		if err != nil || size > maxInventoryBytes || i == maxInventoryPaths {
			return paths[:i]
		}
	}
	return paths
}
