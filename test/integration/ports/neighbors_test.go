//go:build lab

package ports

import (
	"errors"
	"io"
	"testing"
	"time"
)

// TestLabNeighborChangesMAC checks that a UDP flow recovers when the router or another node changes its MAC address
// without announcing it. The kernel notices the change only if the eBPF programs keep using the neighbor entry.
func TestLabNeighborChangesMAC(t *testing.T) {
	n := newNode(t)
	n.sh("", `for family in ipv4 ipv6; do
			cd /proc/sys/net/$family/neigh/up0
			echo 200 | tee base_reachable_time_ms retrans_time_ms; echo 0 >delay_first_probe_time
		done
		ip neigh flush dev up0`) // with the default timers, each change would take up to a minute
	n.publish([]string{"far"}, nil, datagramPort)
	changes := 0
	for _, tt := range []struct{ name, namespace, link string }{{"router", n.lan, "br0"}, {"node", n.h2, "up0"}} {
		n.each(tt.name, func(n node, six bool) {
			filtered := n.watch(datagramPort)
			c := n.open("udp", newClient(six), at(six, datagramPort))
			n.awaitEcho(c, "before the change") // the previous subtest can leave a stale entry
			changes++
			n.sh(tt.namespace, "ip link set %s address 02:00:00:00:01:%02x", tt.link, changes)
			n.awaitEcho(c, "after the change")
			if count := filtered(); count > 0 {
				n.Errorf("%d packets left the fast path", count)
			}
		})
	}
}

// awaitEcho repeats a datagram until the task returns it. It ignores late replies to earlier datagrams.
func (n node) awaitEcho(c client, text string) {
	n.Helper()
	want := "echo " + text + "\n"
	n.eventually("a reply "+text, func() error {
		_, err := io.WriteString(c, want)
		err = errors.Join(err, c.SetReadDeadline(time.Now().Add(brief())))
		for got := ""; err == nil && got != want; {
			got, err = c.lines.ReadString('\n')
		}
		return err
	})
}
