package labtest

import (
	"errors"
	"strings"
	"testing"
	"time"
)

// limitedTest is a test that go test ends in a moment. It keeps the message with which it fails.
type limitedTest struct {
	*testing.T
	message chan string
}

func (l limitedTest) Deadline() (time.Time, bool) { return time.Now().Add(spare), true }

func (l limitedTest) Fatalf(format string, _ ...any) {
	l.message <- format
	panic(l)
}

func TestEventuallyEndsBeforeTheTestDoes(t *testing.T) {
	l := limitedTest{t, make(chan string, 1)}
	func() {
		defer func() { _ = recover() }()
		Eventually(l, time.Hour, "a task", func() error { return errors.New("none") })
	}()
	if got := <-l.message; !strings.Contains(got, "not within") {
		t.Error(got)
	}
}
