package gossip

import (
	"bytes"
	"encoding/binary"
	"sync"
	"time"
)

// sumLifetime is the number of probe intervals for which a node reuses the sum of its digest in responses to probes.
const sumLifetime = 4

// digestSums contains the sums of table digests that responses to probes carry.
type digestSums struct {
	mu       sync.Mutex
	own      []byte
	computed time.Time
	// other is the sum in the last response, which member sent. It is empty if that member is too old to send a sum.
	other  []byte
	member string
}

// ownSum returns a recent sum of the table's digest. The caller must not modify it.
func (g *Gossip) ownSum() []byte {
	s := &g.sums
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.computed) >= sumLifetime*g.pace.ProbeInterval {
		s.own, s.computed = binary.BigEndian.AppendUint64(nil, g.table.Digest().Sum()), time.Now()
	}
	return s.own
}

func (g *Gossip) recordSum(member string, sum []byte) {
	s := &g.sums
	s.mu.Lock()
	defer s.mu.Unlock()
	s.member, s.other = member, sum
}

// agreeingMember returns the member that has responded last since the previous call, if its table is equal to this
// node's table. Otherwise it returns "".
func (g *Gossip) agreeingMember() string {
	own, s := g.ownSum(), &g.sums
	s.mu.Lock()
	defer s.mu.Unlock()
	member := s.member
	s.member = ""
	if !bytes.Equal(own, s.other) {
		return ""
	}
	return member
}
