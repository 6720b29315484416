package sim

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"shoal/control/ca"
	"shoal/overlay/endpoint"
	"shoal/overlay/gossip"
)

// slander has a worker that was taken over tell every other host that another one has no
// tasks any more, in epochs that would last for ever. Nobody may believe it: the checks of a
// cluster at rest find out.
func slander(ctx context.Context, s *Script) (func(context.Context) error, error) {
	forger, victim := s.some(s.workers()), s.some(s.c.hosts)
	for victim == forger {
		victim = s.some(s.c.hosts)
	}
	s.Log("%s tells the others that %s has no tasks", forger.name, victim.name)
	var sets []endpoint.Set
	for _, epoch := range []uint64{endpoint.EpochMax, 1<<60 - 1} {
		sets = append(sets, endpoint.Set{Owner: victim.nodeID(), Epoch: epoch, Done: 1})
	}
	for _, h := range s.c.Hosts() {
		if h == forger {
			continue
		}
		if err := s.until(ctx, "a set cannot be pushed to "+h.name,
			func() bool { return forger.push(ctx, h, sets) == nil }); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// The kinds of frame that a push needs, as overlay/gossip numbers them.
const (
	kindPush  = 6
	kindTaken = 7
)

// push gives another host sets with nothing but the host's certificate.
func (h *Host) push(ctx context.Context, to *Host, sets []endpoint.Set) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	raw, err := h.sockets().Dial(ctx, "tcp", fmt.Sprintf("%s:%d", to.addr, gossipPort))
	if err != nil {
		return err
	}
	creds, err := ca.LoadIdentity(filepath.Join(h.dir, "state", "certificates"), nil)
	if err != nil {
		return errors.Join(err, raw.Close())
	}
	conn := tls.Client(raw, ca.MutualClientConfig(ca.NewSource(creds), gossip.ProtocolPull))
	defer func() { err = errors.Join(err, conn.Close()) }()
	if err := conn.HandshakeContext(ctx); err != nil {
		return err
	}
	body := endpoint.AppendSets(endpoint.AppendPullRequests([]byte{kindPush, 0}, nil), sets)
	if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)); err != nil {
		return err
	}
	var answer [5]byte
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if answer[4] != kindTaken {
		return fmt.Errorf("%s answers with a frame of kind %d", to.name, answer[4])
	}
	return nil
}
