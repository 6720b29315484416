package netnstest

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestReceiveOutlastsSignals(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pair[0])
	defer unix.Close(pair[1])
	b := make([]byte, 8)
	if _, _, err := Receive(pair[0], b, time.Millisecond); !errors.Is(err, unix.EAGAIN) {
		t.Errorf("nothing was sent: %v", err)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread, sent := unix.Gettid(), make(chan error)
	go func() {
		var err error
		for range 20 {
			time.Sleep(time.Millisecond)
			err = errors.Join(err, unix.Tgkill(unix.Getpid(), thread, unix.SIGURG))
		}
		_, failed := unix.Write(pair[1], []byte("?"))
		sent <- errors.Join(err, failed)
	}()
	n, _, err := Receive(pair[0], b, time.Minute)
	if err = errors.Join(err, <-sent); err != nil || n != 1 {
		t.Errorf("%d bytes, %v; want 1", n, err)
	}
}
