package dispatch

import (
	"context"
	"errors"

	"shoal/control/api"
	"shoal/control/rpc"
)

// heartbeatSender sends the heartbeats of one session. It uses a heartbeat connection. It sends a report without
// statuses instead if the leader is too old for such connections, or if a heartbeat is too large.
type heartbeatSender struct {
	client *Client
	addr   string
	conn   *rpc.HeartbeatConn // nil before the first heartbeat
	// oldLeader is set if the leader accepts no heartbeat connection.
	oldLeader bool
	// late is set if the last attempt has timed out.
	late bool
}

// send sends one heartbeat. It returns an error if the session must end. One timeout of a dial or of a request is
// tolerated, because the next heartbeat may still arrive in time.
func (s *heartbeatSender) send(ctx context.Context, r api.Report) error {
	if s.conn == nil && !s.oldLeader {
		conn, err := s.client.heartbeats.DialHeartbeats(ctx, s.addr)
		s.conn, s.oldLeader = conn, errors.Is(err, errors.ErrUnsupported)
		if err != nil && !s.oldLeader {
			return s.tolerate(err)
		}
	}
	if s.conn != nil {
		timeout := s.client.heartbeats.Timeout(s.addr, heartbeatTimeout)
		if err := s.conn.Send(r, timeout); !errors.Is(err, rpc.ErrTooLong) {
			return err
		}
	}
	return s.tolerate(s.client.call(ctx, s.client.heartbeats, answerTimeout, s.addr, r))
}

// tolerate returns err, unless it is the first timeout in a row.
func (s *heartbeatSender) tolerate(err error) error {
	first := !s.late
	s.late = err != nil
	if first && rpc.TimedOut(err) {
		return nil
	}
	return err
}

func (s *heartbeatSender) close() {
	if s.conn != nil {
		s.conn.Close()
	}
}
