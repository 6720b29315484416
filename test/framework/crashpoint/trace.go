//go:build lab

package crashpoint

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const options = unix.PTRACE_O_TRACESYSGOOD | unix.PTRACE_O_TRACECLONE | unix.PTRACE_O_EXITKILL

// Attach prepares a running process for Follow. The process must not be a child for which another thread waits,
// because that thread would receive its stops.
func Attach(pid int) error {
	attached := map[int]bool{}
	for before := -1; before != len(attached); { // a running thread can start another thread
		before = len(attached)
		threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
		if err != nil {
			return fmt.Errorf("list the threads: %w", err)
		}
		for _, thread := range threads {
			tid, err := strconv.Atoi(thread.Name())
			if err != nil || attached[tid] {
				continue
			}
			attached[tid] = true
			if err := unix.PtraceAttach(tid); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("attach to thread %d: %w", tid, err)
			}
		}
	}
	return nil
}

// tracer follows a process and its threads from system call to system call.
type tracer struct {
	pid    int
	inside map[int]bool // threads inside a call that changes the kernel
	known  map[int]bool
	visit  func() (kill bool)
}

// Follow calls visit at each crash point of a traced process, and returns the process's exit status. The process starts
// no system call until visit returns. The calling goroutine must be locked to the thread that traces the process.
func Follow(pid int, visit func() (kill bool)) (status int, err error) {
	t := &tracer{pid: pid, inside: map[int]bool{}, known: map[int]bool{}, visit: visit}
	for {
		var ws unix.WaitStatus
		tid, err := unix.Wait4(-1, &ws, unix.WCLONE|unix.WNOTHREAD, nil) // WCLONE omits untraced children
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case err != nil:
			return 0, fmt.Errorf("wait for the child: %w", err)
		case ws.Exited() || ws.Signaled():
			if tid == t.pid {
				return ws.ExitStatus(), nil
			}
			continue
		case !ws.Stopped():
			continue
		}
		if err := t.step(tid, ws); err != nil && !errors.Is(err, unix.ESRCH) { // it was killed meanwhile
			return 0, err
		}
	}
}

// stopAtCall is how a stop at a system call differs from a signal (PTRACE_O_TRACESYSGOOD).
const stopAtCall = unix.SIGTRAP | 0x80

func (t *tracer) step(tid int, ws unix.WaitStatus) error {
	deliver := 0
	if !t.known[tid] {
		if err := unix.PtraceSetOptions(tid, options); err != nil {
			return err
		}
	}
	switch signal := ws.StopSignal(); {
	case signal == stopAtCall:
		if err := t.call(tid); err != nil {
			return err
		}
	case signal != unix.SIGTRAP && signal != unix.SIGSTOP:
		deliver = int(signal)
	}
	t.known[tid] = true
	return unix.PtraceSyscall(tid, deliver)
}

// call notes when a change begins, and calls visit when it is done.
func (t *tracer) call(tid int) error {
	if t.inside[tid] {
		t.inside[tid] = false
		if t.visit() {
			return unix.Kill(t.pid, unix.SIGKILL)
		}
		return nil
	}
	var regs unix.PtraceRegs
	if err := unix.PtraceGetRegs(tid, &regs); err != nil {
		return err
	}
	if int64(regs.Rax) != -int64(unix.ENOSYS) { // the end of a call that changes nothing
		return nil
	}
	t.inside[tid] = t.changesKernel(tid, regs)
	return nil
}

// changesKernel says whether a call that begins changes the kernel's network, or
// the files that stand for it.
func (t *tracer) changesKernel(tid int, regs unix.PtraceRegs) bool {
	switch regs.Orig_rax {
	case unix.SYS_UNSHARE, unix.SYS_MOUNT, unix.SYS_UMOUNT2, unix.SYS_UNLINKAT, unix.SYS_RENAMEAT, unix.SYS_RENAMEAT2:
		return true
	case unix.SYS_WRITE:
		name, _ := os.Readlink(fmt.Sprintf("/proc/%d/fd/%d", tid, regs.Rdi))
		return strings.HasPrefix(name, "/proc/sys/") || strings.HasSuffix(name, ".tmp")
	case unix.SYS_BPF:
		return changesPrograms(regs.Rdi)
	case unix.SYS_SENDTO:
		return changesNetlink(peek(tid, uintptr(regs.Rsi), 8))
	case unix.SYS_SENDMSG:
		header := peek(tid, uintptr(regs.Rsi), 24)
		if len(header) < 24 {
			return false
		}
		vector := peek(tid, uintptr(binary.NativeEndian.Uint64(header[16:])), 8)
		if len(vector) < 8 {
			return false
		}
		return changesNetlink(peek(tid, uintptr(binary.NativeEndian.Uint64(vector)), 8))
	}
	return false
}

// changesPrograms says whether a command of bpf(2) changes what stays when the process ends.
func changesPrograms(command uint64) bool {
	switch command {
	case unix.BPF_MAP_UPDATE_ELEM, unix.BPF_MAP_DELETE_ELEM, unix.BPF_MAP_UPDATE_BATCH, unix.BPF_MAP_DELETE_BATCH,
		unix.BPF_OBJ_PIN, unix.BPF_LINK_CREATE, unix.BPF_LINK_UPDATE, unix.BPF_LINK_DETACH:
		return true
	}
	return false
}

func peek(tid int, at uintptr, n int) []byte {
	b := make([]byte, n)
	got, err := unix.PtracePeekData(tid, at, b)
	if err != nil {
		return nil
	}
	return b[:got]
}

// changesNetlink reads the header of a netlink message: a batch of nftables (its
// single messages only ask), or a change of rtnetlink or of tracked flows.
func changesNetlink(header []byte) bool {
	if len(header) < 8 {
		return false
	}
	kind := binary.NativeEndian.Uint16(header[4:])
	switch subsystem := kind >> 8; {
	case kind >= unix.RTM_BASE && kind < unix.RTM_MAX:
		return (kind-unix.RTM_BASE)&3 != 2 // RTM_GET…
	case subsystem == unix.NFNL_SUBSYS_CTNETLINK:
		return kind&0xff == 0 || kind&0xff == 2 // new, delete
	}
	return false
}
