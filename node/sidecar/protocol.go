// Package sidecar runs a helper process that keeps running while the daemon is stopped, crashed or upgraded. [Main] is
// the helper's side. [Supervisor] is the daemon's side: it starts the process detached, finds it again after a restart
// of the daemon, restarts it if it dies or hangs, replaces it after an upgrade, and stops it.
//
// Each process listens on DIR/PID.sock. The daemon sends JSON requests, optionally with file descriptors, and each
// request gets one reply. The package defines only the hello, watch and quit requests. It never interprets the helper's
// other messages or its state: the caller moves the state to a new process in a [Handover].
package sidecar

import (
	"debug/elf"
	"os"
	"path/filepath"
	"strconv"
	"sync"
)

// Operations that every helper must support, as the field Op of a request. A new daemon sends them to the process of
// an older release, so they must never change.
const (
	OpHello = "hello" // reply with a Hello
	OpWatch = "watch" // reply once; the connection then stays idle and closes when the process exits
	OpQuit  = "quit"  // reply, release all resources and exit
)

// request is a request without arguments.
type request struct{ Op string }

// Hello identifies a process. The reply to OpHello must embed it.
type Hello struct {
	Protocol int    `json:",omitempty"` // version of the helper's messages
	Build    string `json:",omitempty"`
	Pid      int    `json:",omitempty"`
	// Retiring is set by a process that has received OpQuit or SIGTERM and is finishing its work. It is never adopted.
	Retiring bool `json:",omitempty"`
}

// NewHello returns the Hello of this process.
func NewHello(protocol int) Hello { return Hello{Protocol: protocol, Build: build(), Pid: os.Getpid()} }

// SameBuild reports whether the process runs the same program as the caller.
func (h Hello) SameBuild() bool { return h.Build == build() }

// SocketSuffix follows the process ID in the name of a socket.
const SocketSuffix = ".sock"

func socketPath(dir string, pid int) string {
	return filepath.Join(dir, strconv.Itoa(pid)+SocketSuffix)
}

// build returns the build id that the linker wrote into this program, "" if it cannot be read.
var build = sync.OnceValue(func() string {
	file, err := elf.Open("/proc/self/exe")
	if err != nil {
		return ""
	}
	defer file.Close()
	section := file.Section(".note.go.buildid")
	if section == nil {
		return ""
	}
	note, err := section.Data()
	if err != nil {
		return ""
	}
	return string(note[min(len(note), noteHead):])
})

// noteHead is the length of the ELF note's header before the build id: three sizes and the name, in bytes.
const noteHead = 16
