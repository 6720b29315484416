package treecopy

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// maxImpliedBytes limits the memory for the directories that an archive omits.
const maxImpliedBytes = 256 << 20

// impliedDirs chooses the owner and mode of directories that have no entry in an archive, such as the root after
// `tar -c *` or `restic dump`. If root owned them, the application could not create files there.
//
// Such a directory takes the owner of its entries. Entries that root owns, such as lost+found, are ignored. If the
// other entries belong to several users, root keeps the directory, because its owner could replace the others' files.
type impliedDirs struct {
	dirs  map[string]*impliedDir
	bytes int
}

type impliedDir struct {
	// uid and gid are those of the first entry that root does not own.
	uid, gid     uint32
	severalUsers bool
	// permissions are those that any entry grants.
	permissions uint32
}

func newImpliedDirs() *impliedDirs { return &impliedDirs{dirs: map[string]*impliedDir{"": {}}} }

// add records a directory that was created for the entries below it.
func (d *impliedDirs) add(path string) error {
	const overhead = 64
	if d.bytes += len(path) + overhead; d.bytes > maxImpliedBytes {
		return errors.New("the archive omits too many directories: create it with entries for the directories")
	}
	d.dirs[path] = &impliedDir{}
	return nil
}

// observe records an entry that was extracted.
func (d *impliedDirs) observe(e *entry) {
	delete(d.dirs, e.path)
	for path := e.path; path != ""; {
		path = path[:max(0, strings.LastIndexByte(path, '/'))]
		dir := d.dirs[path]
		if dir == nil {
			return
		}
		if dir.uid == 0 {
			dir.uid, dir.gid = e.uid, e.gid
		}
		dir.severalUsers = dir.severalUsers || e.uid != 0 && e.uid != dir.uid
		if e.fileType() != unix.S_IFLNK {
			dir.permissions |= e.mode
		}
	}
}

// mode returns 0755, without the access of the group or of other users if no entry grants them any. PostgreSQL, for
// example, rejects a data directory that other users can read.
func (dir *impliedDir) mode() uint32 {
	switch {
	case dir.permissions&0o007 != 0:
		return 0o755
	case dir.permissions&0o070 != 0:
		return 0o750
	}
	return 0o700
}

// apply sets the owners and modes. It returns a warning if it cannot choose an owner.
func (d *impliedDirs) apply(t *tree) (warning string, err error) {
	var undecided []string
	for path, dir := range d.dirs {
		if dir.severalUsers {
			undecided = append(undecided, path)
		} else if dir.uid != 0 {
			if err := t.setDirOwner(path, dir.uid, dir.gid, dir.mode()); err != nil {
				return "", err
			}
		}
	}
	if len(undecided) == 0 {
		return "", nil
	}
	return fmt.Sprintf("root owns the volume's directory %.200q, because the archive has no entry for it and its "+
		"files belong to several users: if the application must write there, change the owner with chown",
		"/"+slices.Min(undecided)), nil
}
