package porthold

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"shoal/dataplane/lb"
	"shoal/dataplane/sockdiag"
	"shoal/test/framework/need"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// listed reports whether port conflict detection sees a listener at the address.
func listed(t *testing.T, p Port) bool {
	t.Helper()
	listeners, err := sockdiag.Listeners("")
	need.Feature(t, "sock_diag", err)
	return slices.ContainsFunc(listeners,
		func(l sockdiag.Listener) bool { return l.At == p.At && l.Protocol == string(p.Protocol) })
}

func TestHoldsAPortOnceItIsFree(t *testing.T) {
	// No other test uses this address, so no other socket can take the port in between.
	at := netip.MustParseAddrPort("127.83.104.1:18080")
	for _, p := range []Port{{lb.TCP, at}, {lb.UDP, at}} {
		listen := func() (interface{ Close() error }, error) {
			if p.Protocol == lb.UDP {
				return net.ListenPacket("udp4", at.String())
			}
			return net.Listen("tcp4", at.String())
		}
		var set Set
		defer set.Release(nil)
		other, err := listen()
		check(t, err)
		if err = set.Hold([]Port{p}); errors.Is(err, unix.EPERM) {
			check(t, other.Close())
			need.Feature(t, "root", err)
		}
		if err != nil || !listed(t, p) {
			t.Fatalf("%v: another socket has the port: listed %t, %v", p, listed(t, p), err)
		}
		check(t, other.Close())
		check(t, set.Hold([]Port{p}))
		set.Release([]Port{p})
		if _, err := listen(); !errors.Is(err, unix.EADDRINUSE) || listed(t, p) {
			t.Fatalf("%v is held: counts as a conflict %t, and binding it returns %v", p, listed(t, p), err)
		}
		if p.Protocol == lb.TCP {
			checkReset(t, at)
		}
		set.Release(nil)
		other, err = listen()
		check(t, err)
		check(t, other.Close())
	}
}

func checkReset(t *testing.T, at netip.AddrPort) {
	t.Helper()
	conn, err := net.Dial("tcp4", at.String())
	if err == nil {
		defer conn.Close()
		check(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		_, err = conn.Read(make([]byte, 1))
	}
	if !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("a connection to a held port ends with %v, want a reset", err)
	}
}
