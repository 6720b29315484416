package seal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"shoal/internal/durable"
)

// ErrLocked is the error for a file that cannot be read before Unlock.
var ErrLocked = errors.New("the file is locked with the swarm's unlock key")

// Autolock encrypts files of a manager, so that the disk alone does not reveal them. A data key encrypts the files.
// The data key is in one more file, encrypted with the swarm's unlock key. So a new unlock key costs one write, and
// after a power cut either the old unlock key or the new one is valid.
//
// Read and Write of a nil Autolock leave files in the clear.
type Autolock struct {
	path  string
	files []string

	mu sync.Mutex
	// unlockKey opens the file at path; nil before Unlock and while files are written in the clear.
	unlockKey []byte
	// dataKeys encrypts the files; nil while none is encrypted, and before Unlock.
	dataKeys *Keys
	// wrappedKey is the encrypted data key from the file at path; nil after Unlock and while autolock is off.
	wrappedKey []byte
}

// autolockFile is the content of the file at Autolock.path. One of the fields is set.
type autolockFile struct {
	// Wrapped is the JSON of a keyFile, encrypted with the unlock key.
	Wrapped []byte `json:"Wrapped,omitempty"`
	// Keys are the data keys in the clear, while autolock is being turned off.
	Keys []key `json:"Keys,omitempty"`
}

// lockedFile is the content of an encrypted file.
type lockedFile struct {
	Locked []byte `json:"Locked"`
}

// wrapAAD is the place for which the data keys are sealed: see Keys.Seal.
const wrapAAD = "autolock"

// NewAutolock returns an Autolock for these files, turned off. The file at path is going to hold its data key.
func NewAutolock(path string, files ...string) *Autolock { return &Autolock{path: path, files: files} }

// Load reads the state that an earlier process left. If that process was turning autolock off, Load completes it.
func (a *Autolock) Load() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	raw, err := durable.Read(a.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var content autolockFile
	if err == nil {
		err = json.Unmarshal(raw, &content)
	}
	if err == nil && len(content.Wrapped) == 0 {
		a.dataKeys, err = keysOf(content.Keys)
	}
	if err != nil {
		return fmt.Errorf("read the autolock state in %s: %w", a.path, err)
	}
	if len(content.Wrapped) == 0 {
		return a.turnOff()
	}
	a.wrappedKey = content.Wrapped
	return nil
}

// Locked reports whether the files cannot be read before Unlock.
func (a *Autolock) Locked() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wrappedKey != nil
}

// On reports whether autolock is on, be it before or after Unlock.
func (a *Autolock) On() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wrappedKey != nil || a.unlockKey != nil
}

// Key returns the unlock key. It is nil before Unlock and while autolock is off.
func (a *Autolock) Key() []byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	return bytes.Clone(a.unlockKey)
}

// HasKey reports whether the next process needs this unlock key or, if it is empty, no key. It waits for a running
// SetKey. It is false before Unlock.
func (a *Autolock) HasKey(unlockKey []byte) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wrappedKey == nil && bytes.Equal(unlockKey, a.unlockKey)
}

// Unlock makes the files readable until the process ends. If the files were locked with another key, it returns
// ErrWrongKey.
func (a *Autolock) Unlock(unlockKey []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.wrappedKey == nil {
		if !bytes.Equal(unlockKey, a.unlockKey) {
			return ErrWrongKey
		}
		return nil
	}
	wrap, err := wrapKey(unlockKey)
	if err != nil {
		return ErrWrongKey
	}
	// The file's checksum was right, so only the key can be wrong.
	raw, err := wrap.Open(a.wrappedKey, []byte(wrapAAD))
	if err != nil {
		return ErrWrongKey
	}
	var content keyFile
	if err = json.Unmarshal(raw, &content); err == nil {
		a.dataKeys, err = keysOf(content.Keys)
	}
	if err != nil {
		return fmt.Errorf("read the data key in %s: %w", a.path, err)
	}
	a.unlockKey, a.wrappedKey = bytes.Clone(unlockKey), nil
	return nil
}

// SetKey locks the files with the unlock key or, if that is empty, leaves them in the clear. Repeating it changes
// nothing, but completes a change that failed or was interrupted. Before Unlock, autolock can be turned off only if
// none of the files is encrypted any more.
func (a *Autolock) SetKey(unlockKey []byte) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case len(unlockKey) == 0:
		return a.turnOff()
	case a.wrappedKey != nil:
		return fmt.Errorf("%s: %w", a.path, ErrLocked)
	case bytes.Equal(unlockKey, a.unlockKey):
		return a.convert()
	case a.unlockKey == nil && a.dataKeys != nil:
		// Turning autolock off failed, and has left this data key on disk in the clear.
		if err := a.turnOff(); err != nil {
			return err
		}
	}
	data := a.dataKeys
	if data == nil {
		data = NewKeys()
	}
	wrap, err := wrapKey(unlockKey)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(keyFile{Keys: data.keys})
	if err == nil {
		err = a.save(autolockFile{Wrapped: wrap.Seal(raw, []byte(wrapAAD))})
	}
	if err != nil {
		return err
	}
	a.dataKeys, a.unlockKey = data, bytes.Clone(unlockKey)
	return a.convert()
}

// turnOff first writes the data key in the clear. From then on no file needs the unlock key, even after a power cut.
func (a *Autolock) turnOff() error {
	if a.unlockKey != nil {
		if err := a.save(autolockFile{Keys: a.dataKeys.keys}); err != nil {
			return err
		}
		a.unlockKey = nil
	}
	if err := a.convert(); err != nil {
		return err
	}
	err := os.Remove(a.path)
	if err == nil {
		err = durable.SyncDir(filepath.Dir(a.path))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("turn autolock off: %w", err)
	}
	a.dataKeys, a.wrappedKey = nil, nil
	return nil
}

func (a *Autolock) save(content autolockFile) error {
	raw, err := json.Marshal(content)
	if err == nil {
		err = durable.Write(a.path, raw)
	}
	if err != nil {
		return fmt.Errorf("save the autolock state: %w", err)
	}
	return nil
}

// convert rewrites the files that are encrypted while autolock is off, or in the clear while it is on.
func (a *Autolock) convert() error {
	var errs []error
	for _, path := range a.files {
		text, locked, err := a.read(path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && locked == (a.unlockKey != nil) {
			continue
		}
		if err == nil {
			text, err = a.encode(path, text)
		}
		if err == nil {
			err = durable.Rewrite(path, text)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("apply the autolock setting to %s: %w", path, err))
		}
	}
	return errors.Join(errs...)
}

// Read returns the text that Write was given. Its errors are those of durable.Read, and ErrLocked.
func (a *Autolock) Read(path string) ([]byte, error) {
	if a == nil {
		return durable.Read(path)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	text, _, err := a.read(path)
	return text, err
}

// Write replaces the file as durable.Write does, encrypted while the lock is on.
func (a *Autolock) Write(path string, text []byte) error {
	if a == nil {
		return durable.Write(path, text)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	content, err := a.encode(path, text)
	if err != nil {
		return err
	}
	return durable.Write(path, content)
}

// encode returns the content of the file at path for the text. The file's name is part of the seal, so that one file
// cannot be replaced by another.
func (a *Autolock) encode(path string, text []byte) ([]byte, error) {
	if a.wrappedKey != nil {
		return nil, fmt.Errorf("%s: %w", a.path, ErrLocked)
	}
	if a.unlockKey == nil {
		return text, nil
	}
	return json.Marshal(lockedFile{Locked: a.dataKeys.Seal(text, []byte(filepath.Base(path)))})
}

// read returns the text of a file, and whether it is encrypted on disk.
func (a *Autolock) read(path string) (text []byte, locked bool, err error) {
	raw, err := durable.Read(path)
	if err != nil {
		return nil, false, err
	}
	var content lockedFile
	if json.Unmarshal(raw, &content) != nil || len(content.Locked) == 0 {
		return raw, false, nil
	}
	switch {
	case a.wrappedKey != nil:
		return nil, true, fmt.Errorf("%s: %w", path, ErrLocked)
	case a.dataKeys == nil:
		return nil, true, fmt.Errorf("%s: %w, and its data key in %s is missing", path, ErrLocked, a.path)
	}
	text, err = a.dataKeys.Open(content.Locked, []byte(filepath.Base(path)))
	if err != nil {
		return nil, true, fmt.Errorf("%s: %w", path, err)
	}
	return text, true, nil
}

// wrapKey returns the Keys that seal data keys with an unlock key.
func wrapKey(unlockKey []byte) (*Keys, error) { return keysOf([]key{{Secret: unlockKey}}) }
