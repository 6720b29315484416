// Package snapshots owns the directory with a manager's automatic snapshots: their names, schedule, retention and
// encryption. It never changes the running cluster, the snapshots of another cluster, or files with other names.
package snapshots

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"shoal/control/api"
)

const (
	timeLayout = "20060102T150405Z"
	// scheduled and revocation are the Reasons of snapshots that were not saved for an upgrade.
	scheduled  = "scheduled"
	revocation = "revocation"
)

// namePattern matches CLUSTER-SEQUENCE-TIME-REASON.snapshot.
var namePattern = regexp.MustCompile(`^(\w+)-(\d+)-(\d{8}T\d{6}Z)-(scheduled|revocation|protocol\d+)\.snapshot$`)

// Snapshot describes an automatic snapshot.
type Snapshot struct {
	Name, Path string
	// Cluster is the beginning of the cluster's ID.
	Cluster string
	// Reason is "scheduled", "revocation", or "protocol4" for the last state of protocol version 4.
	Reason  string
	Created time.Time
	Size    int64
	// Sealed is set if the file is encrypted with an unlock key.
	Sealed bool
	// sequence orders the snapshots of a cluster. Their times cannot, because the clock may have been wrong.
	sequence int
}

func parseName(dir, name string) (Snapshot, bool) {
	match := namePattern.FindStringSubmatch(name)
	if match == nil {
		return Snapshot{}, false
	}
	sequence, sequenceErr := strconv.Atoi(match[2])
	created, timeErr := time.Parse(timeLayout, match[3])
	return Snapshot{
		Name: name, Path: filepath.Join(dir, name), Cluster: match[1], Reason: match[4], Created: created,
		sequence: sequence,
	}, sequenceErr == nil && timeErr == nil
}

// readDir treats a missing directory as empty.
func readDir(dir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

func newestFirst(a, b Snapshot) int {
	return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(b.sequence, a.sequence))
}

// List returns the snapshots in dir by cluster, with the most recently saved snapshot first.
func List(dir string) ([]Snapshot, error) {
	entries, err := readDir(dir)
	if err != nil {
		return nil, err
	}
	list := []Snapshot{}
	for _, entry := range entries {
		s, ok := parseName(dir, entry.Name())
		if !ok {
			continue
		}
		if err := s.inspect(); err == nil {
			list = append(list, s)
		} else if !errors.Is(err, fs.ErrNotExist) { // the Keeper may just have removed the file
			return nil, err
		}
	}
	slices.SortFunc(list, newestFirst)
	return list, nil
}

// inspect sets the fields that are not part of the name.
func (s *Snapshot) inspect() error {
	f, err := os.Open(s.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, int64(len(sealedHeader))))
	if err != nil {
		return err
	}
	s.Sealed = isSealed(start)
	s.Size, err = f.Seek(0, io.SeekEnd)
	return err
}

// Open opens the snapshot with a name that List returns. For any other name, the error is api.NotFound.
func Open(dir, name string) (*os.File, error) {
	if s, ok := parseName(dir, name); ok {
		if f, err := os.Open(s.Path); !errors.Is(err, fs.ErrNotExist) {
			return f, err
		}
	}
	return nil, api.Errorf(api.NotFound,
		"no such file or automatic snapshot: %q. Run `netctl snapshot ls` to list the snapshots of this node", name)
}

func fileName(cluster string, sequence int, created time.Time, reason string) string {
	return fmt.Sprintf("%s-%05d-%s-%s.snapshot", cluster, sequence, created.UTC().Format(timeLayout), reason)
}
