package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/overlay/netns"
	"shoal/test/framework/policy"
)

// queries is the number of queries for each task and name. It exceeds the addresses that one name can have.
const queries = 10000

// compareQueries measures forwarded DNS queries of an unrestricted and a restricted task. One name always has the same
// address, and the other has a new address in every response. No packet is sent to those addresses.
func (b *bench) compareQueries(ctx context.Context) error {
	upstream, err := net.ListenPacket("udp", netip.AddrPortFrom(b.lab.Outside(), 53).String())
	if err != nil {
		return err
	}
	defer func() { _ = upstream.Close() }() // ends the server
	var next atomic.Uint32
	handler := func(w dns.ResponseWriter, query *dns.Msg) {
		q, n := query.Question[0], uint32(0)
		if q.Name == "changing.bench.test." {
			n = next.Add(1)
		}
		reply := new(dns.Msg).SetReply(query)
		reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: q.Qclass, Ttl: 5},
			A: net.IPv4(198, 18, byte(n>>8), byte(n))}}
		_ = w.WriteMsg(reply) // the client reports a missing reply
	}
	go func() { _ = dns.ActivateAndServe(nil, upstream, dns.HandlerFunc(handler)) }()
	kinds := []string{"unrestricted", "restricted"}
	var conns []*dns.Conn
	for i, set := range []map[string]string{nil, {labels.AllowTo: "*.bench.test:443"}} {
		spec := policy.Service(kinds[i], 1, set)
		spec.TaskTemplate.ContainerSpec.DNSConfig = &swarm.DNSConfig{Nameservers: []netip.Addr{b.lab.Outside()}}
		tasks, err := b.deploy(ctx, spec)
		if err != nil {
			return err
		}
		conn, err := netns.Dial(ctx, policy.Namespace(tasks[0]), "udp", "127.0.0.11:53")
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }() // nothing is buffered
		conns = append(conns, &dns.Conn{Conn: conn})
	}
	for _, name := range []string{"stable.bench.test.", "changing.bench.test."} {
		took := make([][]time.Duration, len(conns))
		for range queries {
			for i, conn := range conns {
				reply, rtt, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, dns.TypeA), conn)
				if err != nil {
					return err
				}
				if len(reply.Answer) != 1 {
					return fmt.Errorf("the %s task received %s for %s", kinds[i], dns.RcodeToString[reply.Rcode], name)
				}
				took[i] = append(took[i], rtt)
			}
		}
		fmt.Printf("queries for %s\n  unrestricted: %s\n  restricted:   %s\n", name, stats.Percentiles("%.2f", took[0]),
			stats.Percentiles("%.2f", took[1]))
	}
	return nil
}
