//go:build lab

package nft_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/dataplane/lb"
	"shoal/dataplane/netfilter"
	"shoal/dataplane/nft"
	"shoal/overlay/netns"
	"shoal/test/framework/need"
)

// legacyTable has the layout of protocol versions 1 to 3, with one map for each service.
const legacyTable = `table inet shoal_lb {
	map any4 { type ipv4_addr : verdict; elements = { 10.9.1.2 : goto svc-10.9.1.2 }; }
	map svc-10.9.1.2 { typeof numgen inc mod 1 : ip daddr; elements = { 0 : 10.9.1.11 }; }
	chain svc-10.9.1.2 { dnat ip to numgen inc mod 1 map @svc-10.9.1.2 comment "rr web"; }
	chain fronts { ip daddr vmap @any4; }
	chain output { type nat hook output priority -100; ct state new jump fronts; }
}`

// newNamespace returns a namespace that routes 10.9.1.0/24 to loopback and has the address 10.9.1.11.
func newNamespace(t *testing.T) string {
	t.Helper()
	need.Feature(t, "nft", nft.Probe(t.Context()))
	ns := filepath.Join("/run/netns", fmt.Sprintf("dataplane-%s-%d", t.Name(), os.Getpid()))
	must(t, netns.Create(ns))
	t.Cleanup(func() { must(t, netns.Delete(ns)) })
	shell(t, ns, "ip link set lo up; ip addr add 10.9.1.11/32 dev lo; ip route add 10.9.1.0/24 dev lo")
	return ns
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func shell(t *testing.T, ns, script string) string {
	t.Helper()
	var out []byte
	err := netns.Do(ns, func() (err error) {
		out, err = exec.Command("sh", "-ec", script).CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// TestLabTakeover replaces the table of an earlier version while clients connect. No connection may fail.
func TestLabTakeover(t *testing.T) {
	ns := newNamespace(t)
	nftCommand(t, ns, legacyTable)
	listener, err := netns.Listen(t.Context(), ns, "tcp", "10.9.1.11:80")
	must(t, err)
	defer listener.Close()
	go func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			go func() {
				defer c.Close()
				_, _ = io.Copy(c, c) // the client reports failures
			}()
		}
	}()
	dial := func() (c net.Conn, err error) {
		err = netns.Do(ns, func() (err error) {
			c, err = net.DialTimeout("tcp", "10.9.1.2:80", time.Minute)
			return err
		})
		return c, err
	}
	echo := func(c net.Conn) error {
		deadlineErr := c.SetDeadline(time.Now().Add(time.Minute))
		_, writeErr := c.Write([]byte{1})
		_, readErr := c.Read(make([]byte, 1))
		return errors.Join(deadlineErr, writeErr, readErr)
	}
	open, err := dial()
	must(t, err)
	defer open.Close()
	must(t, echo(open))

	var done atomic.Bool
	var client sync.WaitGroup
	defer client.Wait()
	defer done.Store(true)
	client.Go(func() {
		for !done.Load() {
			c, err := dial()
			if err == nil {
				err = errors.Join(echo(c), c.Close())
			}
			if err != nil {
				t.Errorf("a new connection failed: %v", err)
				return
			}
		}
	})
	before, err := netfilter.Generation(ns)
	must(t, err)
	desired := lb.Desired{Namespace: ns, Services: []*lb.Service{{Name: "web",
		Frontend: lb.Frontend{Addr: netip.MustParseAddr("10.9.1.2")},
		Backends: []lb.Backend{{Addr: netip.MustParseAddr("10.9.1.11")}}}}}
	for i := range 2 {
		if n, err := nft.New().Apply(t.Context(), desired); err != nil || (n > 0) != (i == 0) {
			t.Errorf("call %d changed %d objects: %v", i+1, n, err)
		}
	}
	if after, err := netfilter.Generation(ns); err != nil || after != before+2 {
		t.Errorf("%d transactions, want one for the rules and one for the old map: %v", after-before, err)
	}
	must(t, echo(open))
}

// TestLabListing checks that nft(8) prints slots and weights, and that a new driver reads the same services back.
func TestLabListing(t *testing.T) {
	ns := newNamespace(t)
	desired := lb.Desired{Namespace: ns}
	for _, text := range []string{"10.9.1.250", "fd00::fa"} {
		addr := netip.MustParseAddr(text)
		for i, algorithm := range []lb.Algorithm{lb.RoundRobin, lb.WeightedRoundRobin, lb.SourceHash} {
			s := &lb.Service{Name: "web", Algorithm: algorithm, Frontend: lb.Frontend{Addr: addr}}
			if i > 0 {
				s.Protocol, s.Port = lb.TCP, uint16(65533+i)
			}
			s.Backends = []lb.Backend{{Addr: addr.Next(), Port: s.Port, Weight: 3, Task: "web.1"},
				{Addr: addr.Next().Next(), Port: s.Port, Task: "web.2"},
				{Addr: addr.Prev(), Port: s.Port, Draining: true, Task: "web.3"}}
			desired.Services = append(desired.Services, s)
		}
	}
	desired, err := desired.Normalize()
	must(t, err)
	_, err = nft.New().Apply(t.Context(), desired)
	must(t, err)
	listing := shell(t, ns, "nft list ruleset")
	for _, want := range []string{"map @slots-10.9.1.250-tcp-65472", `10.9.1.250 . 10.9.1.251 comment "web.1" : 3`} {
		if !strings.Contains(listing, want) {
			t.Errorf("%q is missing from %s", want, listing)
		}
	}
	if got, err := nft.New().Read(t.Context(), ns); err != nil || !reflect.DeepEqual(got.Services, desired.Services) {
		t.Errorf("the table has %v: %v", got.Services, err)
	}
}
