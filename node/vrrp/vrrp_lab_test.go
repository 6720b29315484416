//go:build lab

package vrrp

import (
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/node/sidecar"
	"shoal/overlay/floating"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// TestMain also runs the VRRP process.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == Command {
		if err := Main(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

var addr4, addr6 = netip.MustParseAddr("10.91.0.80"), netip.MustParseAddr("fd00:91::80")

// lan is a bridge in its own namespace. The bridge's own interface is the router.
type lan struct {
	machine
	dir string
}

type machine struct {
	t         *testing.T
	namespace string
}

type node struct {
	machine
	*Client
	election floating.Config
	mac      string
}

func newLAN(t *testing.T) *lan {
	t.Helper()
	need.Root(t)
	t.Parallel()
	dir, err := os.MkdirTemp("/run", "shoal-vrrp-")
	check(t, err)
	t.Cleanup(func() { check(t, os.RemoveAll(dir)) })
	l := &lan{machine: newMachine(t, filepath.Join(dir, "router")), dir: dir}
	l.run(`ip link add eth0 address 02:00:00:00:00:fe type bridge mcast_snooping 0; ip link set eth0 up
		ip addr add 10.91.0.254/24 dev eth0; ip addr add fd00:91::fe/64 dev eth0 nodad`)
	return l
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newMachine(t *testing.T, path string) machine {
	check(t, netns.Create(path))
	t.Cleanup(func() { check(t, netns.Delete(path)) })
	return machine{t, path}
}

func (m machine) run(format string, args ...any) string {
	m.t.Helper()
	script := fmt.Sprintf(format, args...)
	out, err := exec.Command("nsenter", "--net="+m.namespace, "sh", "-ec", script).CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// add connects host number n, whose election is for addrs. It starts no process.
func (l *lan) add(n int, addrs ...netip.Addr) *node {
	h := &node{
		machine:  newMachine(l.t, filepath.Join(l.dir, fmt.Sprint("net", n))),
		mac:      fmt.Sprintf("02:00:00:00:00:%02x", n),
		election: floating.Config{ID: "web", VRID: 7, Addrs: addrs, Rank: 10 * n},
	}
	l.run("ip link add h%d up master eth0 type veth peer eth0 address %s netns %s", n, h.mac, h.namespace)
	h.run(`ip link set lo up; ip link set eth0 up
		ip addr add 10.91.0.%d/24 dev eth0; ip addr add fd00:91::%[1]d/64 dev eth0 nodad`, n)
	h.Client = New(Config{
		Dir: filepath.Join(l.dir, strconv.Itoa(n)), Program: "/proc/self/exe",
		Start:  func(start func() error) error { return netns.Do(h.namespace, start) },
		Logger: slog.New(slog.NewTextHandler(l.t.Output(), nil)),
	})
	l.t.Cleanup(func() {
		h.restartDaemon()
		check(l.t, h.Apply(nil))
	})
	return h
}

func (h *node) restartDaemon() {
	h.Close()
	h.Client = New(h.cfg)
}

func (h *node) apply() {
	h.t.Helper()
	check(h.t, h.Apply([]floating.Config{h.election}))
}

func (h *node) status() floating.Status {
	h.t.Helper()
	statuses, err := h.Status()
	check(h.t, err)
	if len(statuses) == 0 {
		return floating.Status{}
	}
	return statuses[0]
}

func (h *node) pid() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.process.Current(); p != nil {
		return p.Pid
	}
	return 0
}

// assigned returns the number of floating addresses on the interface.
func (h *node) assigned() int {
	out := h.run("ip -o addr show dev eth0")
	return strings.Count(out, addr4.String()+"/32") + strings.Count(out, addr6.String()+"/128")
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for start := time.Now(); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Since(start) > 20*time.Second {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (h *node) await(state floating.State, reason string) (s floating.Status) {
	h.t.Helper()
	defer func() {
		if h.t.Failed() {
			h.t.Logf("the status is %+v", s)
		}
	}()
	eventually(h.t, fmt.Sprintf("%s is %s with the reason %q", h.mac, state, reason), func() bool {
		s = h.status()
		return s.State == state && strings.Contains(s.Reason, reason)
	})
	return s
}

// elect makes the first node the holder, and the second its backup.
func elect(holder, backup *node) {
	holder.apply()
	holder.await(floating.Holder, "")
	backup.apply()
	backup.await(floating.Backup, "")
}

// awaitRouter waits until announcements have replaced the router's neighbor entries.
func (l *lan) awaitRouter(h *node) {
	l.t.Helper()
	for _, addr := range h.election.Addrs {
		l.run("ip neigh replace %s dev eth0 lladdr 02:00:00:00:00:ee nud stale", addr)
	}
	for _, addr := range h.election.Addrs {
		eventually(l.t, "the router knows the holder", func() bool {
			return strings.Contains(l.run("ip neigh show %s", addr), h.mac)
		})
	}
}

func TestAddressesOfFrozenHolderExpire(t *testing.T) {
	l := newLAN(t)
	a, b := l.add(2, addr4, addr6), l.add(1, addr4, addr6) // a would win a tie
	elect(a, b)
	for _, router := range []string{"10.91.0.254", "fd00:91::fe"} {
		if route := a.run("ip route get %s", router); strings.Contains(route, "80 ") {
			t.Errorf("the host uses the floating address as a source: %s", route)
		}
	}
	if n := a.assigned(); n != 2 {
		t.Fatalf("the holder has %d addresses, want 2", n)
	}
	pid := a.pid()
	check(t, unix.Kill(pid, unix.SIGSTOP))
	b.await(floating.Holder, "")
	l.awaitRouter(b)
	eventually(t, "the kernel has removed both addresses", func() bool { return a.assigned() == 0 })
	check(t, unix.Kill(pid, unix.SIGCONT))
	if s := a.await(floating.Backup, ""); s.Takeovers != 1 || b.status().Takeovers != 1 {
		t.Errorf("the recovered node has disturbed the holder: %+v, %+v", s, b.status())
	}
}

// otherBuild makes the next Client treat the running process as that of another release.
func (h *node) otherBuild() {
	h.restartDaemon()
	h.process = sidecar.New(sidecar.Config{
		Dir: h.cfg.Dir, Program: h.cfg.Program, Command: Command, Start: h.cfg.Start, Protocol: protocol + 1,
		Hello: request{Op: sidecar.OpHello}, Handover: (*handover)(h.Client), Lock: &h.mu, Logger: h.cfg.Logger,
	})
}

func TestRestartsCauseNoFailover(t *testing.T) {
	l := newLAN(t)
	a, b := l.add(1, addr4, addr6), l.add(2, addr4, addr6)
	elect(a, b)
	before, first := a.status(), a.pid()
	a.restartDaemon()
	a.apply()
	if a.pid() != first {
		t.Error("the daemon has not adopted the process")
	}
	a.otherBuild()
	a.apply()
	second := a.pid()
	eventually(t, "the first process has exited", func() bool { return unix.Kill(first, 0) != nil })
	if n := a.assigned(); second == first || n != 2 {
		t.Fatalf("process %d has replaced process %d, and left %d addresses", second, first, n)
	}
	check(t, unix.Kill(second, unix.SIGKILL))
	eventually(t, "the process is restarted", func() bool { return a.pid() != 0 && a.pid() != second })
	l.awaitRouter(a)
	after := a.status()
	if after.State != floating.Holder || !after.Since.Equal(before.Since) || after.Takeovers != 1 ||
		b.status().Takeovers != 0 {
		t.Errorf("the holder was %+v and is %+v. The backup is %+v", before, after, b.status())
	}

	a.restartDaemon()
	check(t, a.Apply(nil))
	if _, err := os.Stat(a.cfg.Dir); err == nil || a.assigned() != 0 || b.assigned() != 2 {
		t.Errorf("the release has left %d and %d addresses (directory: %v)", a.assigned(), b.assigned(), err)
	}
}

func TestMoveAndCarrierLossBehindFirewall(t *testing.T) {
	for name, addr := range map[string]netip.Addr{"IPv4": addr4, "IPv6 only": addr6} {
		t.Run(name, func(t *testing.T) {
			l := newLAN(t)
			a, b := l.add(1, addr), l.add(2, addr)
			for n, h := range []*node{a, b} {
				h.run(`nft 'add table inet deny
					add chain inet deny i { type filter hook input priority 0; policy drop; }
					add chain inet deny o { type filter hook output priority 0; policy drop; }'`)
				if addr.Is6() { // as with DHCPv6
					h.run(`ip addr flush dev eth0 scope global; ip addr add fd00:91::%d/128 dev eth0 nodad
						ip route replace fd00:91::/64 dev eth0`, n+1)
				}
			}
			elect(a, b)
			b.election.Preferred = true
			b.apply()
			source := b.await(floating.Holder, "").Source
			if s := a.await(floating.Backup, ""); s.Holder != source || source.IsLinkLocalUnicast() != addr.Is6() {
				t.Errorf("the backup follows %s, and the holder is %s", s.Holder, source)
			}
			l.awaitRouter(b)
			b.election.Preferred = false
			b.apply()

			l.run("ip link set h2 down")
			b.await(floating.Ineligible, "no carrier")
			if b.assigned() != 0 {
				t.Error("the node has kept the address without a carrier")
			}
			a.await(floating.Holder, "")
			l.run("ip link set h2 up")
			if s := b.await(floating.Backup, ""); s.Takeovers != 1 {
				t.Errorf("the node has taken over %d times, want 1", s.Takeovers)
			}
		})
	}
}

func TestAddressOfAnotherMachineIsAConflict(t *testing.T) {
	l := newLAN(t)
	l.run("ip addr add %s/24 dev eth0; ip addr add %s/64 dev eth0 nodad", addr4, addr6)
	nodes := []*node{l.add(1, addr4), l.add(2, addr6)}
	for _, h := range nodes {
		h.apply()
	}
	for _, h := range nodes {
		if s := h.await(floating.Conflict, "02:00:00:00:00:fe"); s.Takeovers != 0 {
			t.Errorf("the node has taken the address: %+v", s)
		}
	}
}

func TestNodeThatReceivesTheAddressKeepsIt(t *testing.T) {
	for name, c := range map[string]struct {
		addr     netip.Addr
		bits     int
		isHolder bool
	}{
		"IPv4 on the backup": {addr4, 24, false}, "IPv6 on the backup": {addr6, 64, false},
		"IPv4 on the holder": {addr4, 32, true}, "IPv6 on the holder": {addr6, 128, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLAN(t)
			other, owner := l.add(1, c.addr), l.add(2, c.addr)
			if c.isHolder {
				elect(owner, other)
			} else {
				elect(other, owner)
			}
			// A renewal in progress can overwrite the change, which it checks for only at its start.
			eventually(t, "the node reports its own address", func() bool {
				if strings.Contains(owner.status().Reason, "own address on eth0") {
					return true
				}
				if !strings.Contains(owner.run("ip -o addr show to %s", c.addr), "valid_lft forever") {
					owner.run("ip addr replace %s/%d dev eth0", c.addr, c.bits)
				}
				return false
			})
			other.await(floating.Conflict, "")
			if out := owner.run("ip -o addr show to %s", c.addr); !strings.Contains(out, "valid_lft forever") ||
				other.assigned() > 0 {
				t.Errorf("the owner has %q, and the other node has %d addresses", out, other.assigned())
			}
		})
	}
}
