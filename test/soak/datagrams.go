package soak

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"
)

// echoPort is the published UDP port of the service agent. The client uses the same number as its source port. Its
// flows therefore outlive the steps, and flows through different hosts collide when they reach the same task.
const echoPort = 8053

// datagramsReturn sends a small and a fragmented datagram through every host.
func (c *cluster) datagramsReturn(context.Context, *outcome) error {
	for _, h := range c.Lab.Hosts() {
		for _, size := range []int{100, 4000} {
			if err := c.echo(h.Address, size); err != nil {
				return fmt.Errorf("a datagram of %d bytes through %s: %w", size, h.Name, err)
			}
		}
	}
	return nil
}

func (c *cluster) echo(host netip.Addr, size int) (err error) {
	at := func(a netip.Addr) *net.UDPAddr { return net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, echoPort)) }
	conn, err := net.DialUDP("udp", at(c.Lab.Outside()), at(host))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	request, response := make([]byte, size), make([]byte, size+1)
	copy(request, rand.Text())
	_, err = conn.Write(request)
	if err := errors.Join(err, conn.SetReadDeadline(time.Now().Add(time.Second))); err != nil {
		return err
	}
	n, err := conn.Read(response)
	if err == nil && !bytes.Equal(request, response[:n]) {
		err = fmt.Errorf("the response of %d bytes differs from the request", n)
	}
	return err
}
