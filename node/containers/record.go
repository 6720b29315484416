package containers

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/internal/durable"
	"shoal/node/runtime"
)

// Network is a container's place on a network. Its Target is SharePrefix and another container if it has that one's.
type Network struct {
	swarm.NetworkAttachmentConfig
	// Bridge is set if the network is one of the node's own. Only there can a client choose MAC and GwPriority.
	Bridge bool         `json:",omitempty"`
	Addrs  []netip.Addr `json:",omitempty"`
	MAC    string       `json:",omitempty"`
	// GwPriority is higher on the network that is to lead outside.
	GwPriority int `json:",omitempty"`
	// Links are other containers, each as NAME or NAME:ALIAS.
	Links []string `json:",omitempty"`
}

// SharePrefix begins the network mode of a container that shares the network of another one.
const SharePrefix = "container:"

// Record is what the node stores of a container.
type Record struct {
	ID, Name  string
	CreatedAt time.Time
	Request   Request `json:"Wish"`
	// ImageID is the image for which Request.Spec.Image stood when the container was created, and ImageName the name
	// that the container shows. Both are "" in records of earlier versions, whose containers start from the image that
	// has the name by then.
	ImageID   string `json:",omitempty"`
	ImageName string `json:",omitempty"`
	// Command is the container's whole command, including what comes from the image.
	Command []string
	// NetworkNames are the names of Request.Networks, in the same order.
	NetworkNames []string
	// TaskID is the task of the container's latest start, "" before the first one. Wanted is true while the container
	// is to run as that task.
	TaskID string `json:",omitempty"`
	Wanted bool   `json:",omitempty"`
	// Attachments are the container's current addresses, or its last ones.
	Attachments []swarm.NetworkAttachment `json:",omitempty"`
	// Allocation is what the node has given that task.
	Allocation Allocation `json:"Place,omitzero"`
	// Stopped is true if a user has stopped the container since its last start. Restarts counts the starts that its
	// restart policy has made since a user's last one.
	Stopped  bool `json:",omitempty"`
	Restarts int  `json:",omitempty"`
	// StartError is why the last start has failed, "" if it has not.
	StartError string `json:",omitempty"`
}

// image returns the reference by which the runtime finds the container's image.
func (r *Record) image() string { return cmp.Or(r.ImageID, r.Request.Spec.Image) }

const recordFile = "container.json"

func (s *Store) dir(id string) string { return filepath.Join(s.cfg.Dir, id) }

// save replaces the record atomically.
func (s *Store) save(r *Record) error {
	err := durable.MkdirAll(s.dir(r.ID), 0o700)
	if err == nil {
		err = s.write(filepath.Join(s.dir(r.ID), recordFile), r)
	}
	if err != nil {
		return fmt.Errorf("save the record of container %s: %w", r.ID, err)
	}
	return nil
}

// load reads every record. It removes an empty directory, whose container was never acknowledged to a client. If a
// record is damaged or missing, load keeps the directory, so that the user can still read the container's log. Remove
// deletes both.
func (s *Store) load() error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("list the containers: %w", err)
	}
	for _, e := range entries {
		r := &Record{}
		err := durable.ReadJSON(filepath.Join(s.dir(e.Name()), recordFile), r, func() error {
			if r.ID != e.Name() || !runtime.ValidID(r.ID) {
				return fmt.Errorf("the saved state belongs to container %q", r.ID)
			}
			return nil
		})
		if errors.Is(err, os.ErrNotExist) && os.Remove(s.dir(e.Name())) == nil {
			continue // the directory was empty: the record is the first file that is written
		}
		if err == nil {
			s.entries[r.ID] = newEntry(r)
			continue
		}
		s.damaged[e.Name()] = true
		s.cfg.Logger.Error(
			"failed to load a container: re-create it (its log stays in its directory until you remove the container)",
			"container", e.Name(), "directory", s.dir(e.Name()), "error", err)
	}
	return nil
}
