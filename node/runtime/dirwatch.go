package runtime

import (
	"errors"

	"golang.org/x/sys/unix"
)

// dirWatch tells whether entries of some directories were created, removed or renamed. The events wait in the kernel
// until changed is called, so it needs no goroutine. The zero value knows nothing.
type dirWatch struct {
	inotify int
	// open is set while inotify is valid, and complete while it watches all directories since the last reset.
	open, complete bool
}

// reset discards the events so far. The caller then adds all directories, including those that it has added before.
func (w *dirWatch) reset() {
	if !w.open {
		fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
		w.inotify, w.open = fd, err == nil
	}
	w.complete = w.open
	var events [4096]byte
	for err := error(nil); w.open && err == nil; { // the kernel bounds the queue
		_, err = unix.Read(w.inotify, events[:])
	}
}

func (w *dirWatch) add(dir string) {
	if w.open {
		_, err := unix.InotifyAddWatch(w.inotify, dir, unix.IN_CREATE|unix.IN_DELETE|unix.IN_MOVE)
		w.complete = w.complete && err == nil
	}
}

// changed reports whether there was an event since the last reset. Unless known is set, it may have missed events.
func (w *dirWatch) changed() (changed, known bool) {
	if !w.open {
		return false, false
	}
	_, err := unix.Read(w.inotify, nil) // fails with EINVAL if an event is queued
	return !errors.Is(err, unix.EAGAIN), w.complete
}
