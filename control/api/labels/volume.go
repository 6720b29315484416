package labels

import "fmt"

// Labels that keep tasks on the node that stores their local volumes.
const (
	// Volume selects whether tasks stay on the node that stores their named local volumes. With `stay`, a task waits
	// while that node is down or drained. With `move`, a task can start on another node with an empty volume. Setting
	// `move` ends the service's bindings, but a rollback or the removal of the label does not. Global services and
	// global jobs reject `stay`.
	// Values: `stay`, `move`
	// Default: the swarm's `shoal.volume.default`
	Volume = "shoal.volume"
	// DefaultVolume is the value of `shoal.volume` for services without that label. `netctl volume default-policy` sets
	// it.
	// Values: `stay`, `move`
	// Default: `move`
	DefaultVolume = "shoal.volume.default"
)

// The values of Volume and DefaultVolume.
const (
	VolumeStay = "stay"
	VolumeMove = "move"
)

// CheckVolume returns an error for an invalid value of Volume or DefaultVolume.
func CheckVolume(value string) error {
	if value != VolumeStay && value != VolumeMove {
		return fmt.Errorf("invalid value %q: use stay or move", value)
	}
	return nil
}
