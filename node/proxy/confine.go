package proxy

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"syscall"

	"golang.org/x/sys/unix"

	"shoal/node/plan"
	"shoal/node/sidecar"
)

// memoryMax is the process's hard memory limit. It is above what the connection limits allow for ordinary requests.
const memoryMax = 4 << 30

const oomScoreFile = "/proc/self/oom_score_adj"

// confine creates the control socket and gives up all privileges. The process's root directory then contains nothing
// but control sockets, and the process cannot write to it.
func confine(dir string) (*sidecar.Control, error) {
	debug.SetMemoryLimit(memoryMax * 3 / 4)
	// The daemon's protection from the OOM killer is inherited. Clients decide how large this process grows.
	if score, err := os.ReadFile(oomScoreFile); err == nil && bytes.HasPrefix(score, []byte("-")) {
		if err := os.WriteFile(oomScoreFile, []byte("0"), 0); err != nil {
			return nil, fmt.Errorf("reset the OOM score: %w", err)
		}
	}
	// Each canceled request leaves a local port in TIME_WAIT, so a client could use up the ports for a task. The
	// setting applies to the ingress namespace. The proxy also works without it, as with a read-only /proc/sys.
	_ = os.WriteFile("/proc/sys/net/ipv4/tcp_tw_reuse", []byte("1"), 0)
	if err := errors.Join(unix.Chroot(dir), os.Chdir("/")); err != nil {
		return nil, fmt.Errorf("change the root directory to %s: %w", dir, err)
	}
	control, err := sidecar.Listen("/")
	if err != nil {
		return nil, err
	}
	// A build with cgo cannot set the flag on all threads. Its root directory has no program to execute either.
	_, _, errno := syscall.AllThreadsSyscall6(unix.SYS_PRCTL, unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0, 0)
	if errno != 0 && errno != syscall.ENOTSUP {
		return nil, fmt.Errorf("set no_new_privs: %w", errno)
	}
	if errno == 0 { // the race detector, which needs cgo, maps far more memory
		err = unix.Setrlimit(unix.RLIMIT_DATA, &unix.Rlimit{Cur: memoryMax, Max: memoryMax})
	}
	// Changing the user also removes all capabilities. A core dump would contain the private keys.
	err = errors.Join(err, unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{}),
		syscall.Setgroups(nil), syscall.Setgid(plan.ProxyUser), syscall.Setuid(plan.ProxyUser),
		unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0))
	if err != nil {
		return nil, fmt.Errorf("switch to user %d: %w", plan.ProxyUser, err)
	}
	return control, nil
}
