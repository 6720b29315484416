//go:build lab

package crash

import (
	"fmt"
	"os"
	"syscall"

	"shoal/test/framework/crashpoint"
)

// run runs a child in the calling thread's network namespace, and kills it once
// it has made that many changes of the kernel; 0 lets it go on to its end. It
// returns how many changes it saw. The thread must be locked: tracing belongs to it.
func run(phase, dir string, killAfter int) (changes int, killed bool, err error) {
	log, err := os.OpenFile(dir+"/child.log", os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return 0, false, err
	}
	defer log.Close()
	pid, err := syscall.ForkExec("/proc/self/exe", []string{"child"}, &syscall.ProcAttr{
		Env:   append(os.Environ(), childVariable+"="+phase, childVariable+"_DIR="+dir),
		Files: []uintptr{0, log.Fd(), log.Fd()},
		Sys:   &syscall.SysProcAttr{Ptrace: true, Pdeathsig: syscall.SIGKILL},
	})
	if err != nil {
		return 0, false, err
	}
	status, err := crashpoint.Follow(pid, func() bool {
		changes++
		killed = killed || changes == killAfter
		return killed
	})
	if err != nil {
		return changes, killed, err
	}
	if !killed && status != 0 {
		said, _ := os.ReadFile(log.Name())
		return changes, false, fmt.Errorf("%s ended with status %d: %s", phase, status, said)
	}
	return changes, killed, nil
}
