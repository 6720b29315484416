//go:build lab

package resolver

import (
	"net/netip"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/dns/server"
)

// TestLabPolicyOutlastsProcesses checks the policy after each event, before the daemon sends the task again. The
// upstream server returns a loopback address, which is never learned, so the test changes no rules on this machine.
func TestLabPolicyOutlastsProcesses(t *testing.T) {
	b := newBed(t)
	path := b.namespace("t1")
	defer answering(t, path, "127.0.0.99:53", "127.0.0.7")()
	task := Task{ID: "t1", Namespace: path,
		Task: server.Task{Servers: []netip.AddrPort{netip.MustParseAddrPort("127.0.0.99:53")}}}
	port := b.serve(task)
	b.answers(path, port, "denied.example.", "127.0.0.7")
	restricted := task
	restricted.Policy = &Policy{Patterns: []string{"allowed.example"}}
	b.serve(restricted)
	check := func() {
		t.Helper()
		b.answers(path, port, "allowed.example.", "127.0.0.7")
		b.answers(path, port, "denied.example.", "NXDOMAIN")
	}
	check()
	b.Close()
	check()
	b.start()
	got, err := b.Lookups(t.Context(), "t1", nil)
	if err != nil || !slices.Equal(got.Denied, []DeniedName{{Name: "denied.example", Count: 4}}) {
		t.Errorf("the next daemon receives %+v, %v", got, err)
	}

	old := b.Pid()
	b.Close()
	b.rebuild()
	b.start()
	waitUntil(t, "the replaced process ends", func() bool { return !alive(old) })
	check()

	old = b.Pid()
	if err := unix.Kill(old, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	waitUntil(t, "another process", func() bool { return b.Pid() != 0 && b.Pid() != old })
	check()

	b.serve(task)
	b.answers(path, port, "denied.example.", "127.0.0.7")
}
