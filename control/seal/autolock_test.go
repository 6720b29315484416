package seal

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/durable"
)

const secret = "-----BEGIN SECRET-----"

// disk is a manager's files, and the processes that use them one after the other.
type disk struct {
	*testing.T
	dir  string
	lock *Autolock
}

func newDisk(t *testing.T) *disk {
	d := &disk{T: t, dir: t.TempDir()}
	d.restart()
	for _, path := range d.lock.files {
		d.must(d.lock.Write(path, []byte(secret)))
	}
	return d
}

func (d *disk) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *disk) path(name string) string { return filepath.Join(d.dir, name) }

// restart starts a new process with the files on disk.
func (d *disk) restart() {
	d.Helper()
	d.lock = NewAutolock(d.path("lock.json"), d.path("a.pem"), d.path("b.json"))
	d.must(d.lock.Load())
}

// check fails unless the files are readable through the lock, and encrypted on disk or not, as given.
func (d *disk) check(encrypted bool) {
	d.Helper()
	for _, path := range d.lock.files {
		if text, err := d.lock.Read(path); err != nil || string(text) != secret {
			d.Errorf("%s holds %q, %v", path, text, err)
		}
		raw, err := os.ReadFile(path)
		if d.must(err); bytes.Contains(raw, []byte(secret)) == encrypted {
			d.Errorf("%s on disk, encrypted should be %t: %s", path, encrypted, raw)
		}
	}
	_, err := os.Stat(d.lock.path)
	if d.lock.On() != encrypted || (err == nil) != encrypted {
		d.Errorf("the lock is on: %t, should be %t; its file: %v", d.lock.On(), encrypted, err)
	}
}

func TestAutolock(t *testing.T) {
	d := newDisk(t)
	first, second := NewUnlockKey(), NewUnlockKey()
	long := time.Now().Add(-24 * time.Hour).Truncate(time.Second)
	d.must(os.Chtimes(d.path("a.pem"), long, long))
	d.must(d.lock.SetKey(first))
	d.check(true)
	if info, err := os.Stat(d.path("a.pem")); err != nil || !info.ModTime().Equal(long) {
		t.Errorf("the file counts as changed at %v, %v", info.ModTime(), err)
	}
	d.restart()
	if _, err := d.lock.Read(d.path("a.pem")); !d.lock.Locked() || !errors.Is(err, ErrLocked) {
		t.Errorf("a locked file is read: %v", err)
	}
	for _, err := range []error{d.lock.Write(d.path("a.pem"), nil), d.lock.SetKey(second), d.lock.SetKey(nil)} {
		if !errors.Is(err, ErrLocked) {
			t.Errorf("a locked disk is written to: %v", err)
		}
	}
	for _, wrong := range [][]byte{second, nil, []byte("short")} {
		if err := d.lock.Unlock(wrong); !errors.Is(err, ErrWrongKey) {
			t.Errorf("key %x: %v", wrong, err)
		}
	}
	d.must(d.lock.Unlock(first))
	d.check(true)
	before, err := os.ReadFile(d.path("a.pem"))
	d.must(err)
	d.must(d.lock.SetKey(second))
	if after, err := os.ReadFile(d.path("a.pem")); err != nil || !bytes.Equal(after, before) {
		t.Error("another unlock key rewrites more than one file")
	}
	d.restart()
	if err := d.lock.Unlock(first); !errors.Is(err, ErrWrongKey) {
		t.Errorf("the old key: %v", err)
	}
	d.must(d.lock.Unlock(second))
	d.must(d.lock.SetKey(nil))
	d.check(false)
	d.restart()
	d.check(false)
}

// TestPowerCutWhileLocking interrupts each change of the lock before each of its writes. The next process can be
// unlocked with the old key or the new one, or needs none if one of the two is none, and completes the change.
func TestPowerCutWhileLocking(t *testing.T) {
	first, second := NewUnlockKey(), NewUnlockKey()
	for _, change := range []struct {
		name     string
		from, to []byte
	}{{"on", nil, first}, {"rotate", first, second}, {"off", first, nil}} {
		for _, cut := range []string{"lock.json", "a.pem", "b.json"} {
			t.Run(change.name+" before "+cut, func(t *testing.T) {
				d := newDisk(t)
				d.must(d.lock.SetKey(change.from))
				obstacle := d.path(cut + durable.TempSuffix)
				d.must(os.MkdirAll(filepath.Join(obstacle, "x"), 0o700))
				failed := d.lock.SetKey(change.to) != nil
				if rewrites := change.name != "rotate" || cut == "lock.json"; failed != rewrites {
					t.Errorf("the change failed: %t", failed)
				}
				d.must(os.RemoveAll(obstacle))
				d.restart()
				if d.lock.Locked() {
					if err := errors.Join(d.lock.Unlock(change.from), d.lock.Unlock(change.to)); d.lock.Locked() {
						t.Fatalf("neither key unlocks: %v", err)
					}
				}
				d.must(d.lock.SetKey(change.to))
				d.check(change.to != nil)
			})
		}
	}
}

// TestFailedChangeGoesOn does the same without a restart, as after a full disk.
func TestFailedChangeGoesOn(t *testing.T) {
	for _, then := range [][]byte{nil, NewUnlockKey()} {
		d := newDisk(t)
		d.must(d.lock.SetKey(NewUnlockKey()))
		d.must(os.MkdirAll(d.path("b.json.tmp/x"), 0o700))
		if d.lock.SetKey(nil) == nil {
			t.Error("a file cannot be written, and nobody says so")
		}
		d.must(os.RemoveAll(d.path("b.json.tmp")))
		d.must(d.lock.SetKey(then))
		d.check(then != nil)
	}
}

// TestDamagedLock damages each file of a locked disk. Reading never returns anything but the secret, and each error
// names the file.
func TestDamagedLock(t *testing.T) {
	d, key := newDisk(t), NewUnlockKey()
	d.must(d.lock.SetKey(key))
	for _, name := range []string{"lock.json", "a.pem"} {
		whole, err := os.ReadFile(d.path(name))
		d.must(err)
		for i := range whole {
			flipped := slices.Clone(whole)
			flipped[i] ^= 4
			for how, bad := range map[string][]byte{"flipped": flipped, "cut short": whole[:i]} {
				d.must(os.WriteFile(d.path(name), bad, 0o600))
				if text, err := readLocked(d, key); err == nil && text != secret &&
					!strings.HasPrefix(string(bad), text) ||
					err != nil && !strings.Contains(err.Error(), d.path(name)) {
					t.Fatalf("%s, %s at %d: %q, %v", name, how, i, text, err)
				}
			}
		}
		d.must(os.WriteFile(d.path(name), whole, 0o600))
	}
	d.must(os.Remove(d.path("lock.json")))
	if _, err := readLocked(d, key); err == nil || !strings.Contains(err.Error(), d.path("lock.json")) {
		t.Errorf("without the key to it a file is read: %v", err)
	}
}

// readLocked unlocks the files in a new process and reads one.
func readLocked(d *disk, key []byte) (string, error) {
	lock := NewAutolock(d.lock.path, d.lock.files...)
	err := lock.Load()
	if err == nil && lock.Locked() {
		err = lock.Unlock(key)
	}
	if err != nil {
		return "", err
	}
	text, err := lock.Read(d.path("a.pem"))
	return string(text), err
}

func TestUnlockKeyText(t *testing.T) {
	key := NewUnlockKey()
	text := FormatUnlockKey(key)
	if got, err := ParseUnlockKey(" " + text + "\n"); err != nil || !bytes.Equal(got, key) || len(text) != 52 {
		t.Errorf("%s is %x, %v", text, got, err)
	}
	for _, wrong := range []string{"", "SWMKEY-1-", "SWMKEY-1-x", strings.ToLower(text), text[:51], text + "A",
		text + "=", fmt.Sprintf("%x", key)} {
		if _, err := ParseUnlockKey(wrong); !errors.Is(err, ErrWrongKey) {
			t.Errorf("%q: %v", wrong, err)
		}
	}
	if text := FormatUnlockKey(nil); text != "" {
		t.Errorf("no key is %q", text)
	}
}
