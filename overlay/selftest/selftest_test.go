package selftest

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestMessageOnTheWire(t *testing.T) {
	for _, size := range []int{0, headerBytes, 1422} {
		q := question(1<<63|42, size)
		if nonce, isAnswer, ok := parse(q); nonce != 42 || isAnswer || !ok || len(q) != max(size, headerBytes) {
			t.Errorf("question of %d bytes reads back as %d %t %t, %d bytes", size, nonce, isAnswer, ok, len(q))
		}
	}
	if nonce, isAnswer, ok := parse(answer(42)); nonce != 42 || !isAnswer || !ok {
		t.Errorf("answer reads back as %d %t %t", nonce, isAnswer, ok)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(question(1, 64))
	f.Add([]byte("shoal"))
	f.Fuzz(func(t *testing.T, b []byte) {
		nonce, isAnswer, ok := parse(b)
		if !ok {
			return
		}
		again := question(nonce, len(b))
		if isAnswer {
			again = message(nonce|answerBit, len(b))
		}
		if !bytes.Equal(again[:headerBytes], b[:headerBytes]) {
			t.Errorf("%x reads back as %x", b[:headerBytes], again[:headerBytes])
		}
	})
}

func TestWords(t *testing.T) {
	target := Targets{MTU: 1450, Overhead: 50, Port: 4789}
	for _, tt := range []struct {
		path     Path
		software bool
		want     string
	}{
		{Path{Answers: true, ChecksumOffloadWorks: true, MTU: 1450}, false, ""},
		{Path{}, false, "allow UDP port 4789"},
		{Path{Answers: true, MTU: 1450}, false, "offloaded to the NIC"},
		{Path{Answers: true, MTU: 1450}, true, "a device between the nodes is modifying them"},
		{Path{Answers: true, ChecksumOffloadWorks: true, MTU: 1350}, false, "larger than 1400 bytes"},
	} {
		target.SoftwareChecksums = tt.software
		got := target.problem(Peer{}, tt.path)
		if !strings.Contains(got, tt.want) || (tt.want == "") != (got == "") ||
			(got == "") != target.healthy(Peer{}, tt.path) {
			t.Errorf("%+v: %q, want %q", tt.path, got, tt.want)
		}
	}
	target.SoftwareChecksums = true
	var ways []PathStatus
	for range messagesMax + 3 {
		ways = append(ways, PathStatus{Peer: Peer{Name: "n", VTEP: netip.MustParseAddr("192.0.2.1")}, Problem: "gone"},
			PathStatus{})
	}
	found := target.findings(ways)
	got := slices.Concat(found.Paths, found.Checksums)
	if len(got) != messagesMax+2 || !strings.Contains(got[messagesMax], "3 more nodes") ||
		!strings.Contains(got[messagesMax+1], "NIC corrupts") {
		t.Errorf("%d messages: %q", len(got), got)
	}
}

// TestNoListener checks that TestNow says so if this node cannot test any path.
func TestNoListener(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "net-probe")
	p := New(Config{Targets: func() Targets { return Targets{Namespace: missing, Peers: make([]Peer, 1)} },
		UseDirect: func([]netip.Addr) {}, Logger: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	defer running.Wait()
	defer cancel()
	if err := p.TestNow(ctx); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without a namespace to listen in: %v", err)
	}
}

// TestTroubleCountsTwice checks that one failed test is not reported, because the peer may have just started.
func TestTroubleCountsTwice(t *testing.T) {
	target := Targets{MTU: 1450}
	w, began := &pathState{}, time.Now()
	w.note(target, Peer{}, Path{})
	if w.known || w.due.After(began.Add(2*retestUnconfirmed)) {
		t.Errorf("after one bad test: %+v", w)
	}
	w.note(target, Peer{}, Path{})
	if !w.known || w.due.Before(began.Add(retestBad)) {
		t.Errorf("after two: %+v", w)
	}
	w.note(target, Peer{}, Path{Answers: true, ChecksumOffloadWorks: true, MTU: 1450})
	if !w.known || w.bad != 0 || !w.path.ChecksumOffloadWorks || w.due.Before(began.Add(retestGood/2)) {
		t.Errorf("after a good one: %+v", w)
	}
}

func TestTunneledPeerExpectsTunnelMTU(t *testing.T) {
	target, peer := Targets{MTU: 1450, Overhead: 50, TunnelMTU: 1400}, Peer{Tunneled: true}
	for mtu, want := range map[int]string{1350: "", 1290: "--tunnel-mtu 1340", 0: "netctl tunnels"} {
		path := Path{Answers: mtu > 0, ChecksumOffloadWorks: true, MTU: mtu}
		got := target.problem(peer, path)
		if !strings.Contains(got, want) || (got == "") != (want == "") || target.healthy(peer, path) != (want == "") {
			t.Errorf("MTU %d: got %q, want %q", mtu, got, want)
		}
		if target.healthy(Peer{}, path) {
			t.Errorf("MTU %d is sufficient for an ordinary peer", mtu)
		}
	}
}
