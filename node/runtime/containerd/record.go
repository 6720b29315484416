package containerd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/internal/durable"
	"shoal/node/runtime"
)

// record is what is stored on disk about a container: its specification and its status. The exit is written here
// before the task is deleted in containerd.
type record struct {
	Spec       runtime.Container // with what the image adds
	ImageName  string
	ImageID    string `json:",omitempty"`
	StopSignal string
	State      runtime.State
	PID        int
	Paused     bool `json:",omitempty"`
	ExitCode   int
	OOMKilled  bool
	Lost       bool `json:",omitempty"`
	CreatedAt  time.Time
	StartedAt  time.Time
	FinishedAt time.Time
	// NoFiles follows from what containerd has.
	NoFiles bool `json:"-"`
}

func (c *Config) recordPath(id string) string { return filepath.Join(c.recordDir(), id+".json") }

// save replaces the record atomically: a reader finds either the old or the new one.
func (c *Config) save(rec *record) error {
	if err := durable.WriteJSON(c.recordPath(rec.Spec.ID), rec); err != nil {
		return fmt.Errorf("save the record of container %s: %w", rec.Spec.ID, err)
	}
	return nil
}

func (c *Config) deleteRecord(id string) error {
	if err := os.Remove(c.recordPath(id)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove the record of container %s: %w", id, err)
	}
	return nil
}

// records reads every record. It removes damaged ones, which a crash of the machine has cut short; their containers
// are then removed as unknown. It returns an error for each of them.
func (c *Config) records() (map[string]*record, []error, error) {
	entries, err := os.ReadDir(c.recordDir())
	if err != nil {
		return nil, nil, fmt.Errorf("list the container records: %w", err)
	}
	found := map[string]*record{}
	var damaged []error
	for _, entry := range entries {
		path := filepath.Join(c.recordDir(), entry.Name())
		id, whole := strings.CutSuffix(entry.Name(), ".json")
		if whole {
			rec := &record{}
			err := durable.ReadJSON(path, rec, func() error { return rec.check(id) })
			if err == nil {
				found[id] = rec
				continue
			}
			damaged = append(damaged, fmt.Errorf("the saved state of a container is damaged: %w", err))
		}
		if err := os.Remove(path); err != nil {
			return nil, nil, fmt.Errorf("remove the damaged container state file: %w", err)
		}
	}
	return found, damaged, nil
}

// check returns an error if the record cannot be that of the container.
func (rec *record) check(id string) error {
	states := []runtime.State{runtime.Created, runtime.Running, runtime.Exited}
	if rec.Spec.ID != id || !runtime.ValidID(id) || !slices.Contains(states, rec.State) {
		return fmt.Errorf("the record has an unexpected container ID %q or state %q", rec.Spec.ID, rec.State)
	}
	return nil
}

func (rec *record) status() runtime.Status {
	return runtime.Status{
		ID: rec.Spec.ID, Name: rec.Spec.Name, Image: rec.Spec.Image, ImageID: rec.ImageID,
		Command: rec.Spec.Command(), Labels: rec.Spec.Labels,
		State: rec.State, PID: rec.PID, ExitCode: rec.ExitCode, OOMKilled: rec.OOMKilled, Lost: rec.Lost,
		CreatedAt: rec.CreatedAt, StartedAt: rec.StartedAt, FinishedAt: rec.FinishedAt,
		LogPath: rec.Spec.LogPath, Mounts: rec.Spec.Mounts, Paused: rec.Paused, NoFiles: rec.NoFiles,
		TTY: rec.Spec.TTY, OpenStdin: rec.Spec.OpenStdin,
	}
}
