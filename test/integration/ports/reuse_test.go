//go:build lab

package ports

import (
	"net"
	"net/netip"
)

// reusedPort checks that a new connection from the port of a busy connection does not inherit its cached backend.
func reusedPort(n node, six bool) {
	const port = 8096
	n.publish([]string{"near", "far"}, nil, port)
	from, served := netip.AddrPortFrom(newClient(six).Addr(), 3000), map[string]int{}
	for range 10 {
		c := n.open("tcp", from, at(six, port))
		for range 3 {
			served[n.say(c, "?").task]++
		}
		n.must(c.Conn.(*net.TCPConn).SetLinger(0)) // a reset frees the port immediately
		n.must(c.Close())
	}
	if served["near"] == 0 || served["far"] == 0 {
		n.Errorf("the connections did not alternate between the tasks: %v", served)
	}
}
