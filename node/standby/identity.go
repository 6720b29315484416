package standby

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/node/volume"
)

// markerNames are files that PostgreSQL, MySQL, MariaDB and MongoDB create once, when they initialize a directory.
var markerNames = []string{"PG_VERSION", "ibdata1", "WiredTiger"}

// The search for a marker is short, because it is part of the pause.
const (
	searchDirsMax    = 32
	searchEntriesMax = 512
)

// identity distinguishes a volume from a later volume with the same name. The zero value matches every volume.
type identity struct {
	HasFiles bool
	Created  time.Time
	// Root and MarkerID are results of fileID. Marker is the path of a file of markerNames, if the volume contains one.
	Root, MarkerID int64
	Marker         string
	// LastEmpty is the source's time of the last round that found no files.
	LastEmpty time.Time
}

const (
	// A volume that was empty within inboxTime or three intervals is an inbox, which may become empty again.
	inboxTime = 24 * time.Hour
	// shrinkBytesMin is the least loss of data that makes a round keep the copy.
	shrinkBytesMin = 64 << 20
)

// checkShrink fails if the volumes have lost most of their data.
func checkShrink(s *api.VolumeStandby, before, after int64) error {
	if s.AcceptShrink || after >= before/2 || before-after < shrinkBytesMin {
		return nil
	}
	err := replaced(strings.Join(s.Volumes, ", "), fmt.Sprintf("shrank from %s to %s",
		units.HumanSize(float64(before)), units.HumanSize(float64(after))))
	err.Emptied = true
	return err
}

func replaced(name, how string) *roundError {
	message := "volume " + name + " " + how + " after the last round"
	return &roundError{Class: api.StandbySourceReplaced, Message: message}
}

// identify returns the identity of a volume. It fails if the volume does not continue the data of known. isOlder is set
// if the volume has not taken part in the copy's last round.
func identify(v volume.Volume, known identity, s *api.VolumeStandby, isOlder bool) (identity, error) {
	now := identity{Created: v.CreatedAt, LastEmpty: known.LastEmpty}
	if err := now.read(v.Mountpoint, known.Marker); err != nil {
		return now, fmt.Errorf("identify volume %s: %w", v.Name, err)
	}
	if !now.HasFiles {
		now.LastEmpty = time.Now().UTC()
	}
	mayBeEmptied := s.AcceptShrink || time.Since(known.LastEmpty) < max(inboxTime, 3*s.Interval)
	switch {
	case isOlder && now.Created.Equal(known.Created):
		message := "volume " + v.Name + " is older than its standby copy"
		return now, &roundError{Class: api.StandbySourceOlder, Message: message}
	case !known.HasFiles:
	case !now.Created.Equal(known.Created):
		return now, replaced(v.Name, "was re-created")
	case now.Root != known.Root:
		return now, replaced(v.Name, "was unmounted or replaced by another directory")
	case !now.HasFiles && !mayBeEmptied:
		err := replaced(v.Name, "was emptied")
		err.Emptied = true
		return now, err
	case known.Marker != "" && now.Marker == "":
		return now, replaced(v.Name, "lost its database")
	case now.Marker == known.Marker && now.MarkerID != known.MarkerID:
		return now, replaced(v.Name, "was initialized with a new database")
	}
	return now, nil
}

// read examines a directory. It keeps the previous marker for as long as that path exists.
func (id *identity) read(dir, marker string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if id.Root, err = fileID(root, "."); err != nil {
		return err
	}
	if marker != "" && id.setMarker(root, marker) {
		return nil
	}
	for i, dirs := 0, []string{"."}; i < len(dirs); i++ {
		entries, err := firstEntries(root, dirs[i])
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range entries {
			switch name := path.Join(dirs[i], e.Name()); {
			case name == "lost+found", e.Type() == fs.ModeSocket:
			case e.IsDir() && len(dirs) < searchDirsMax:
				dirs = append(dirs, name)
			case slices.Contains(markerNames, e.Name()) && id.setMarker(root, name):
				return nil
			default:
				id.HasFiles = true
			}
		}
	}
	return nil
}

func (id *identity) setMarker(root *os.Root, name string) (found bool) {
	markerID, err := fileID(root, name)
	if err == nil {
		id.HasFiles, id.Marker, id.MarkerID = true, name, markerID
	}
	return err == nil
}

func firstEntries(root *os.Root, name string) ([]fs.DirEntry, error) {
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME, 0)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.ReadDir(searchEntriesMax)
}

// fileID combines a file's inode number, which file systems reuse, with its creation time, which some do not record.
// It omits the device number, which can change with a reboot.
func fileID(root *os.Root, name string) (int64, error) {
	f, err := root.OpenFile(name, unix.O_PATH, 0)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var st unix.Statx_t
	err = unix.Statx(int(f.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_INO|unix.STATX_BTIME, &st)
	return int64(st.Ino) + st.Btime.Sec*1e9 + int64(st.Btime.Nsec), err
}
