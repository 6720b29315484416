package projectfiles

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/filearchive"
)

// The state is inside the volume, so that a move or an export includes it.
const (
	stateFile = filearchive.StateDir + "/state"
	tempFile  = filearchive.StateDir + "/new"
	backupDir = filearchive.StateDir + "/backup"
)

// record describes a path of the volume that came from an archive.
type record struct {
	// Source is the subpath of the archive that last contained the path. Only that archive removes the path.
	Source string
	Mode   fs.FileMode
	// Digests identifies the uploaded content. While Pending is set, the path may have any of several contents.
	Digests []string
	Pending bool `json:",omitempty"`
}

func digest(mode fs.FileMode, data []byte) string {
	return fmt.Sprintf("%.1s%x", mode.Type(), sha256.Sum256(data))
}

// update applies one archive to a volume. All paths are relative to the volume.
type update struct {
	tree
	source  string
	owner   Owner
	data    []string
	wanted  map[string]filearchive.Entry
	records map[string]record
	// dirty contains the directories that must be synced before the state is saved.
	dirty   map[string]bool
	backup  string
	backups []string
}

// Options control Apply.
type Options struct {
	Owner Owner
	// Overwrite updates a path that the application has changed too, and moves that version to a backup.
	Overwrite bool
	// Data lists the subpaths that have become data directories. Their files stay when they leave the archive.
	Data []string
}

// Result lists the paths that both the project and the application have changed. Kept contains those that were not
// updated, and Backups contains the new paths of the application's other versions.
type Result struct{ Kept, Backups []string }

// Apply writes the difference between the previous archive at a subpath of a volume and the entries. After an
// interruption, any archive can be applied next. The caller must serialize the calls for one volume.
func Apply(ctx context.Context, volume, subpath string, entries []filearchive.Entry, o Options) (r Result, err error) {
	u, err := open(volume, subpath, entries)
	if err != nil {
		return r, err
	}
	defer u.Close()
	u.owner, u.data = o.Owner, o.Data
	previous := maps.Clone(u.records)
	changed, claimed := u.plan()
	if !o.Overwrite {
		if r.Kept, err = u.conflicts(ctx, changed); err != nil {
			return r, err
		}
	}
	for _, name := range r.Kept { // the next update finds the conflict again, unless the project has withdrawn it
		delete(u.records, name)
		if old, existed := previous[name]; existed {
			u.records[name] = old
		}
	}
	changed = slices.DeleteFunc(changed, func(name string) bool {
		_, kept := slices.BinarySearch(r.Kept, name)
		return kept
	})
	if len(changed) > 0 || claimed {
		err = u.run(ctx, changed)
	}
	if err == nil {
		err = u.handOver()
	}
	r.Backups = u.backups
	return r, err
}

// open reads the state of a volume. The caller must close the result.
func open(volume, subpath string, entries []filearchive.Entry) (*update, error) {
	isFile := len(entries) > 0 && !entries[0].Mode.IsDir()
	if subpath = path.Clean(subpath); !validPath(subpath) || subpath == "." && isFile {
		return nil, fmt.Errorf("cannot unpack the files at the subpath %q", subpath)
	}
	root, err := os.OpenRoot(volume)
	if err != nil {
		return nil, err
	}
	u := &update{tree: tree{root}, source: subpath, wanted: map[string]filearchive.Entry{},
		records: map[string]record{}, dirty: map[string]bool{},
		backup: path.Join(backupDir, time.Now().UTC().Format("20060102-150405-")+rand.Text()[:8])}
	for _, e := range entries {
		u.wanted[path.Join(subpath, e.Path)] = e
	}
	if err := u.load(); err != nil {
		return nil, fmt.Errorf("%w: remove %s from the volume to unpack all files again",
			errors.Join(err, root.Close()), stateFile)
	}
	return u, nil
}

func validPath(name string) bool { return fs.ValidPath(name) && len(name) < unix.PathMax }

func (u *update) load() error {
	if info, err := u.find(stateFile); info == nil {
		return err
	}
	raw, err := u.read(stateFile)
	if err != nil {
		return err
	}
	var stored map[string]record
	err = json.Unmarshal(raw, &stored)
	for name, r := range stored {
		if validPath(name) {
			u.records[name] = r
		}
	}
	return err
}

// plan marks the paths that differ from the previous archive as pending, and returns them in sorted order. claimed
// reports whether a path has changed its source.
func (u *update) plan() (changed []string, claimed bool) {
	for name, e := range u.wanted {
		r, content := u.records[name], digest(e.Mode, e.Data)
		if !slices.Contains(r.Digests, content) {
			r.Digests, r.Pending = append(r.Digests, content), true
		}
		if name == u.source { // the mount requires it
			info, err := u.find(name)
			r.Pending = r.Pending || err != nil || info == nil || info.Mode().Type() != e.Mode.Type()
		}
		claimed = claimed || r.Source != u.source
		r.Source, r.Pending = u.source, r.Pending || r.Mode != e.Mode
		u.records[name] = r
	}
	for name, r := range u.records {
		if _, wanted := u.wanted[name]; r.Source == u.source && (r.Pending || !wanted) {
			r.Pending = true
			u.records[name], changed = r, append(changed, name)
		}
	}
	slices.Sort(changed)
	return changed, claimed
}

func (u *update) run(ctx context.Context, changed []string) error {
	if err := u.ownDir(filearchive.StateDir, 0o755); err != nil {
		return err
	}
	if err := u.save(); err != nil {
		return err
	}
	for _, name := range slices.Backward(changed) {
		if _, wanted := u.wanted[name]; !wanted {
			if err := errors.Join(u.remove(name), ctx.Err()); err != nil {
				return err
			}
			delete(u.records, name)
		}
	}
	for _, name := range changed {
		if e, wanted := u.wanted[name]; wanted {
			if err := errors.Join(u.put(name, e), ctx.Err()); err != nil {
				return err
			}
			u.records[name] = record{Source: u.source, Mode: e.Mode, Digests: []string{digest(e.Mode, e.Data)}}
		}
	}
	return u.save()
}

// ownDir creates a directory for the state or for backups.
func (u *update) ownDir(name string, perm fs.FileMode) error {
	info, err := u.find(name)
	if info != nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory: remove it from the volume", name)
	} else if info != nil || err != nil {
		return err
	}
	if err := u.ownDir(path.Dir(name), perm); err != nil {
		return err
	}
	return errors.Join(u.Mkdir(name, perm), u.sync(path.Dir(name)))
}

func (u *update) save() error {
	for dir := range u.dirty {
		if err := u.sync(dir); err != nil {
			return err
		}
	}
	raw, err := json.Marshal(u.records)
	if err != nil {
		return err
	}
	if err := u.stage(filearchive.Entry{Mode: 0o600, Data: raw}, Owner{}); err != nil {
		return err
	}
	return errors.Join(u.Rename(tempFile, stateFile), u.sync(filearchive.StateDir))
}

// stage writes an entry to tempFile, so that it can get its name in one step.
func (u *update) stage(e filearchive.Entry, owner Owner) error {
	if err := u.RemoveAll(tempFile); err != nil {
		return err
	}
	if err := u.create(tempFile, e, owner); err != nil || !e.Mode.IsRegular() {
		return err
	}
	return u.sync(tempFile)
}

// uploaded reports whether an existing path still has content from an archive.
func (u *update) uploaded(name string, info fs.FileInfo) (_ bool, err error) {
	var data []byte
	switch info.Mode().Type() {
	case 0:
		data, err = u.read(name)
	case fs.ModeSymlink:
		var target string
		target, err = u.Readlink(name)
		data = []byte(target)
	}
	return err == nil && slices.Contains(u.records[name].Digests, digest(info.Mode(), data)), err
}

// remove deletes a path unless the application has changed it, or has created files in it.
func (u *update) remove(name string) error {
	if slices.ContainsFunc(u.data, func(dir string) bool { return within(name, dir) && !within(u.source, dir) }) {
		return nil
	}
	if live, err := u.inLiveDatabase(name); live || err != nil {
		return err
	}
	info, err := u.find(name)
	if info == nil {
		return err
	}
	if uploaded, err := u.uploaded(name, info); !uploaded {
		return err
	}
	if err = u.Remove(name); errors.Is(err, unix.ENOTEMPTY) {
		return nil
	}
	delete(u.dirty, name)
	u.dirty[path.Dir(name)] = true
	return err
}

// parent returns the directory that contains a path, and creates it if necessary.
func (u *update) parent(name string) (fs.FileInfo, error) {
	dir := path.Dir(name)
	if info, err := u.find(dir); err != nil || info != nil && info.IsDir() {
		return info, err
	}
	e, wanted := u.wanted[dir]
	if !wanted {
		e.Mode = fs.ModeDir | 0o755
	}
	if err := u.put(dir, e); err != nil {
		return nil, err
	}
	return u.Lstat(dir)
}

func (u *update) put(name string, e filearchive.Entry) error {
	if live, err := u.inLiveDatabase(name); live || err != nil {
		return err
	}
	parent, err := u.parent(name)
	if err != nil {
		return err
	}
	u.dirty[path.Dir(name)] = true
	old, err := u.find(name)
	owner := u.owner
	switch {
	case err != nil:
		return err
	case old != nil && old.IsDir() && e.Mode.IsDir():
		if u.records[name].Mode == 0 && name != u.source { // the application has created it
			return nil
		}
		return u.chmod(name, e.Mode)
	case old != nil: // many images start as root, and give their files to another user
		owner = ownerOf(old)
	case owner.UID == 0:
		owner = ownerOf(parent)
	}
	if err := u.stage(e, owner); err != nil {
		return err
	}
	if old != nil {
		if err := u.makeRoom(name, old, e); err != nil {
			return err
		}
	}
	return u.Rename(tempFile, name)
}

// makeRoom prepares an existing path for its replacement. It moves what the application wrote to the backup.
func (u *update) makeRoom(name string, old fs.FileInfo, e filearchive.Entry) error {
	uploaded, err := u.uploaded(name, old)
	if err != nil {
		return err
	}
	maps.DeleteFunc(u.dirty, func(dir string, _ bool) bool { return old.IsDir() && within(dir, name) })
	if uploaded && (!old.IsDir() && !e.Mode.IsDir() || u.Remove(name) == nil) {
		return nil
	}
	backup := path.Join(u.backup, name) + "~" // the suffix hides it from applications that search by extension
	if err := u.ownDir(path.Dir(backup), 0o700); err != nil {
		return err
	}
	u.backups = append(u.backups, backup)
	return errors.Join(u.Rename(name, backup), u.sync(path.Dir(backup)))
}

func within(name, dir string) bool { return strings.HasPrefix(name+"/", dir+"/") }

// handOver gives the uploaded files that belong to root to the container's user. A service that shares the volume and
// runs as root may have unpacked them. The source itself changes last, and marks the work as done.
func (u *update) handOver() error {
	if top, err := u.Lstat(u.source); err != nil || u.owner.UID == 0 || ownerOf(top).UID != 0 {
		return err
	}
	for name := range u.wanted {
		info, err := u.find(name)
		if info != nil && name != u.source && ownerOf(info).UID == 0 {
			err = u.Lchown(name, u.owner.UID, u.owner.GID)
		}
		if err != nil {
			return err
		}
	}
	return u.Lchown(u.source, u.owner.UID, u.owner.GID)
}
