package lab

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"shoal/test/framework/need"
)

// TestClockOfAProcess also runs as its own child, which prints its time after each line of input.
func TestClockOfAProcess(t *testing.T) {
	const childVariable, day = "SHOAL_CLOCK_CHILD", 24 * time.Hour
	if os.Getenv(childVariable) != "" {
		for began, lines := time.Now(), bufio.NewScanner(os.Stdin); lines.Scan(); {
			fmt.Println(time.Now().Unix(), int64(time.Since(began)))
		}
		return
	}
	if runtime.GOARCH != "amd64" {
		need.Feature(t, "clock", HaveClock("/proc/self/exe"))
	}
	program := filepath.Join(t.TempDir(), "child")
	if err := CopyWithClock("/proc/self/exe", program, 400*day); err != nil {
		t.Fatal(err)
	}
	child := exec.Command(program, "-test.run", "^"+t.Name()+"$")
	child.Env = append(os.Environ(), childVariable+"=1")
	in, _ := child.StdinPipe() // Start reports the errors
	out, _ := child.StdoutPipe()
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { in.Close(); _ = child.Wait() }() // its output is no longer read
	check := func(want time.Duration) {
		t.Helper()
		var seconds, elapsed int64
		fmt.Fprintln(in)
		_, err := fmt.Fscanln(out, &seconds, &elapsed)
		got := time.Until(time.Unix(seconds, 0)).Round(day)
		if err != nil || got != want || time.Duration(elapsed).Round(day) != 0 {
			t.Errorf("the offset is %s after %s (%v), want %s", got, time.Duration(elapsed), err, want)
		}
	}
	check(400 * day)
	for _, offset := range []time.Duration{-2 * day, MaxClockOffset, 0} {
		if err := setProcessClock(child.Process.Pid, offset); err != nil {
			t.Fatal(err)
		}
		check(offset)
	}
}
