//go:build lab

package ports

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/overlay/netns"
	"shoal/test/framework/labtest"
)

const servedPort = 80

// serve has a task answer each datagram, and each line of a connection, with its name and the client that it sees.
// After the line "echo" it sends everything back. After "wait" it answers again when the test sends to speak.
// A datagram that starts with "echo" is returned unchanged.
func (n node) serve(task string) {
	var l net.Listener
	var p net.PacketConn
	n.must(netns.Do(n.space(task), func() (err error) {
		if l, err = net.Listen("tcp", fmt.Sprint("[::]:", servedPort)); err == nil {
			p, err = net.ListenPacket("udp", fmt.Sprint("[::]:", servedPort))
		}
		return err
	}))
	n.Cleanup(func() { l.Close(); p.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go n.converse(task, c)
		}
	}()
	go func() {
		for b := make([]byte, 1<<16); ; {
			size, from, err := p.ReadFrom(b)
			if err != nil {
				return
			}
			reply := b[:size]
			if !strings.HasPrefix(string(reply), "echo") {
				reply = fmt.Appendln(nil, task, from)
			}
			_, _ = p.WriteTo(reply, from) // the client notices what is lost
		}
	}()
}

func (n node) converse(task string, c net.Conn) {
	defer c.Close()
	lines := bufio.NewReader(c)
	for line, err := lines.ReadString('\n'); err == nil; line, err = lines.ReadString('\n') {
		fmt.Fprintln(c, task, c.RemoteAddr())
		switch line {
		case "echo\n":
			_, _ = io.Copy(c, lines) // the client notices what is lost
			return
		case "wait\n":
			<-n.speak
			fmt.Fprintln(c, task, c.RemoteAddr())
		}
	}
}

// clients counts the addresses that newClient has given. The host remembers connections from one test to the next.
var clients int

// newClient returns an address of lan that no client has had, with any port.
func newClient(six bool) netip.AddrPort {
	clients++
	a := netip.AddrFrom4([4]byte{198, 18 + byte(clients>>16), byte(clients >> 8), byte(clients)})
	if six {
		a = netip.MustParseAddr(fmt.Sprintf("2001:db8:1::%x:%x", clients>>16, clients&0xffff))
	}
	return netip.AddrPortFrom(a, 0)
}

// client is a connection to a published port.
type client struct {
	net.Conn
	lines   *bufio.Reader
	timeout time.Duration
}

// patient is for how long a client waits for what should happen at once, and brief for what should not happen.
func patient() time.Duration { return labtest.Within(5 * time.Second) }
func brief() time.Duration   { return labtest.Within(100 * time.Millisecond) }

// dial connects from a namespace. from may be invalid.
func dial(namespace, protocol string, from, to netip.AddrPort, timeout time.Duration) (c client, err error) {
	d := net.Dialer{Timeout: timeout, KeepAlive: -1, Control: func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1) })
	}}
	if from.IsValid() && protocol == "tcp" {
		d.LocalAddr = net.TCPAddrFromAddrPort(from)
	} else if from.IsValid() {
		d.LocalAddr = net.UDPAddrFromAddrPort(from)
	}
	err = netns.Do(namespace, func() (err error) { c.Conn, err = d.Dial(protocol, to.String()); return err })
	c.lines, c.timeout = bufio.NewReader(c.Conn), timeout
	return c, err
}

// open connects from lan until the test ends.
func (n node) open(protocol string, from, to netip.AddrPort) client {
	n.Helper()
	c, err := dial(n.lan, protocol, from, to, patient())
	n.must(err)
	n.Cleanup(func() { c.Close() })
	return c
}

// answer is what a task says.
type answer struct {
	task   string
	client netip.AddrPort
}

func (c client) ask(line string) (answer, error) {
	if _, err := io.WriteString(c, line+"\n"); err != nil {
		return answer{}, err
	}
	return c.hear()
}

func (c client) hear() (a answer, err error) {
	if err := c.SetReadDeadline(time.Now().Add(c.timeout)); err != nil {
		return a, err
	}
	line, err := c.lines.ReadString('\n')
	if err != nil {
		return a, err
	}
	task, seen, _ := strings.Cut(strings.TrimSpace(line), " ")
	a.task = task
	a.client, err = netip.ParseAddrPort(seen)
	return a, err
}

// say asks on a connection, which must answer.
func (n node) say(c client, line string) answer {
	n.Helper()
	a, err := c.ask(line)
	n.must(err)
	return a
}

// askOnce asks on a connection of its own.
func askOnce(namespace, protocol string, from, to netip.AddrPort, timeout time.Duration) (answer, error) {
	c, err := dial(namespace, protocol, from, to, timeout)
	if err != nil {
		return answer{}, err
	}
	defer c.Close()
	return c.ask("?")
}

// ask asks from lan on a connection of its own, which must answer.
func (n node) ask(protocol string, from, to netip.AddrPort) answer {
	n.Helper()
	a, err := askOnce(n.lan, protocol, from, to, patient())
	if err != nil {
		n.Fatalf("%s from %s to %s: %v", protocol, from, to, err)
	}
	return a
}

// watch counts the packets of clients that reach the host's packet filter, and the answers that leave it, from now on.
// A rule that only counts is no reason to leave a connection to the kernel.
func (n node) watch(port uint16) (packets func() int) {
	n.Helper()
	return n.watchClient(port, "0-65535")
}

// watchClient is like watch, but counts only the packets of a client port or a range of client ports.
func (n node) watchClient(port uint16, clientPorts string) (packets func() int) {
	n.Helper()
	n.changeRules(`nft 'table inet watch; delete table inet watch; table inet watch { counter seen {}
		chain in { type filter hook prerouting priority -400
			iifname up0 th dport %[1]d th sport %[2]s counter name seen; }
		chain out { type filter hook postrouting priority 400
			oifname up0 th sport %[1]d th dport %[2]s counter name seen; }
	}'`, port, clientPorts)
	return func() int {
		n.Helper()
		_, after, _ := strings.Cut(n.sh("", "nft reset counter inet watch seen"), "packets ")
		count, err := strconv.Atoi(strings.Fields(after)[0])
		n.must(err)
		return count
	}
}

// at returns a published port at the node's first address.
func at(six bool, port uint16) netip.AddrPort { return netip.AddrPortFrom(own[six], port) }

// each runs a subtest for each address family.
func (n node) each(name string, test func(n node, six bool)) {
	n.run(name+"/IPv4", func(n node) { test(n, false) })
	n.run(name+"/IPv6", func(n node) { test(n, true) })
}
