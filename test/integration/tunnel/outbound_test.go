//go:build lab

package tunnel

import (
	"fmt"
	"net"
	"net/netip"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
)

// sendsThrough checks that the tasks on some hosts reach the internet from a gateway's public address. The step's
// capture reports every packet that a home sends there directly.
func (c *cluster) sendsThrough(gateway lab.Host, senders ...lab.Host) {
	port := uint16(9100 + gateway.Index)
	echo := netip.AddrPortFrom(c.lab.Outside(), port)
	c.must(c.serveEcho(echo.String()))
	listener, err := net.Listen("tcp", netip.AddrPortFrom(c.lab.Outside(), 0).String())
	c.must(err)
	defer listener.Close()
	c.netctl(c.h[1], "service update -d --label-add shoal.outbound="+gateway.Name+" all")
	tasks := c.tasks()
	for _, h := range senders {
		c.eventually("the rules on "+h.Name, func() error {
			_, err := output(h.Command(c.Context(), "nft", "list", "chain", "inet", "shoal_outbound", "after_snat"))
			return err
		})
		c.allSizes(tasks[h.Name].namespace, echo)
		conn, err := netns.Dial(c.Context(), tasks[h.Name].namespace, "tcp", listener.Addr().String())
		c.must(err)
		accepted, err := listener.Accept()
		c.must(err, conn.Close(), accepted.Close())
		if from := netip.MustParseAddrPort(fmt.Sprint(accepted.RemoteAddr())).Addr(); from != gateway.Public {
			c.Errorf("the task on %s connects from %s, want %s", h.Name, from, gateway.Public)
		}
	}
	c.netctl(c.h[1], "service update -d --label-rm shoal.outbound all")
}
