//go:build lab

package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"sync/atomic"
	"time"

	"shoal/dataplane/netfilter"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// visitor asks a published port from outside, over and over on one connection.
type visitor struct {
	w     *world
	host  lab.Host
	conn  *caller
	asked atomic.Int64
	done  chan error
}

// visit starts a visitor who waits so long for each answer.
func (w *world) visit(h lab.Host, port int, timeout time.Duration) *visitor {
	w.Helper()
	c, err := dialFrom("tcp", h, port, netip.AddrPort{})
	w.must(err)
	c.timeout = timeout
	v := &visitor{w: w, host: h, conn: c, done: make(chan error, 1)}
	go func() {
		for {
			if _, err := c.ask(); err != nil {
				v.done <- err
				return
			}
			v.asked.Add(1)
			time.Sleep(labtest.Within(time.Millisecond))
		}
	}()
	return v
}

// goesOn waits for so many more answers.
func (v *visitor) goesOn(n int64) {
	v.w.Helper()
	want := v.asked.Load() + n
	v.w.eventually(20*time.Second, "the visitor of "+v.host.Name+" is answered", func() error {
		select {
		case err := <-v.done:
			v.w.Fatalf("the connection through %s ended after %d answers: %v", v.host.Name, v.asked.Load(), err)
		default:
		}
		if have := v.asked.Load(); have < want {
			return fmt.Errorf("%d of %d answers", have, want)
		}
		return nil
	})
}

// end closes the connection, which must have gone on until now.
func (v *visitor) end() {
	v.w.Helper()
	select {
	case err := <-v.done:
		v.w.Errorf("the connection through %s ended after %d answers: %v", v.host.Name, v.asked.Load(), err)
	default:
	}
	v.conn.Close()
}

// passesFilter: the host's packet filter sees no packet of an open connection, unless it has a rule for such packets.
// That rule then decides.
func (v *visitor) passesFilter(port int) {
	w, h := v.w, v.host
	w.Helper()
	nft := func(command string) string {
		w.Helper()
		out, err := h.Command(w.Context(), strings.Fields("nft "+command)...).CombinedOutput()
		if err != nil {
			w.Fatalf("nft %s: %v: %s", command, err, out)
		}
		return string(out)
	}
	nft("add table ip sfst")
	defer nft("delete table ip sfst")
	nft("add chain ip sfst seen { type filter hook postrouting priority 300 ; }")
	nft(fmt.Sprintf("add rule ip sfst seen tcp sport %d counter", port))
	v.goesOn(200)
	seen := func() bool { return !strings.Contains(nft("list chain ip sfst seen"), "packets 0 ") }
	if seen() {
		w.Errorf("the packet filter of %s sees answers on an open connection", h.Name)
	}
	// With a policy of IPsec, only the kernel knows which answers it has to encrypt.
	policy := "dst 203.0.113.1/32 dir out"
	ipsec := func(command string) {
		w.must(h.Command(w.Context(), strings.Fields("ip xfrm policy "+command)...).Run())
	}
	ipsec("add " + policy + " tmpl proto esp mode transport")
	w.eventually(10*time.Second, "the kernel sends the answers", func() error {
		if !seen() {
			return errors.New("programs do")
		}
		return nil
	})
	ipsec("delete " + policy)
	stopped := func() error {
		before := v.asked.Load()
		time.Sleep(labtest.Within(100 * time.Millisecond))
		if v.asked.Load() > before {
			return errors.New("answered")
		}
		return nil
	}
	for name, hook := range map[string]string{"deny": "forward priority 0", "early": "prerouting priority -300"} {
		nft("add chain ip sfst " + name + " { type filter hook " + hook + " ; }")
		nft(fmt.Sprintf("add rule ip sfst %s tcp dport %d drop", name, port))
		w.eventually(10*time.Second, "the rule at "+hook+" stops the visitor", stopped)
		nft("flush chain ip sfst " + name)
		v.goesOn(20)
	}
	// A rule for this visitor's port concerns no other.
	other := w.visit(h, port, askTimeout)
	defer other.end()
	nft(fmt.Sprintf("add rule ip sfst deny tcp dport %d drop", v.conn.LocalAddr().(*net.TCPAddr).Port))
	w.eventually(10*time.Second, "the rule for the visitor's port stops it", stopped)
	w.eventually(10*time.Second, "programs carry the answers to other clients", func() error {
		nft("flush chain ip sfst seen")
		nft(fmt.Sprintf("add rule ip sfst seen tcp sport %d counter", port))
		other.goesOn(200)
		if seen() {
			return errors.New("the packet filter of " + h.Name + " sees them")
		}
		return nil
	})
	nft("flush chain ip sfst deny")
	v.goesOn(20)
}

// endsElsewhere has a client come by the uplink whose answers leave by another link. The kernel then sees both ends
// close each connection. Of one that it saw close by halves, connection tracking would keep the entry for days.
func (w *world) endsElsewhere(h lab.Host, port int) {
	w.Helper()
	client := netip.MustParseAddr("198.18.86.1")
	ip := func(command string) {
		w.Helper()
		out, err := exec.CommandContext(w.Context(), "ip", strings.Fields(command)...).CombinedOutput()
		if err != nil {
			w.Fatalf("ip %s: %v: %s", command, err, out)
		}
	}
	ip("link add sfst-a type veth peer name sfst-b netns " + h.Namespace)
	defer ip("link del sfst-a")
	ip("link set sfst-a up")
	ip("addr add " + client.String() + "/32 dev sfst-a")
	ip("-n " + h.Namespace + " link set sfst-b up")
	ip("-n " + h.Namespace + " route add " + client.String() + "/32 dev sfst-b")
	for range 10 {
		c, err := dialFrom("tcp", h, port, netip.AddrPortFrom(client, 0))
		w.must(err)
		_, err = c.ask()
		w.must(errors.Join(err, c.Close()))
	}
	w.eventually(10*time.Second, "connection tracking has seen the connections end", func() error {
		flows, err := netfilter.Flows("/run/netns/" + h.Namespace)
		if err != nil {
			return err
		}
		ended, open := 0, 0
		for _, f := range flows {
			switch {
			case f.Source.Addr() != client:
			case f.Ended:
				ended++
			default:
				open++
			}
		}
		if ended == 0 || open > 0 {
			return fmt.Errorf("%d have ended, %d not", ended, open)
		}
		return nil
	})
}
