package raftnode

import (
	"errors"
	"io"
	"net"
	"syscall"

	"github.com/hashicorp/raft"
)

// pooledConnections is the number of idle connections that the library keeps for each manager.
const pooledConnections = 3

// redial repeats a request that failed on a closed connection. A CA rotation, a role change or a restart closes the
// pooled connections, and the library notices that only when it uses them. It would then report a healthy manager as
// unreachable, or lose a vote. Raft's requests are safe to repeat.
func redial(send func() error) (err error) {
	for range pooledConnections + 1 {
		if err = send(); !isClosedConnection(err) {
			break
		}
	}
	return err
}

// isClosedConnection reports whether an error means that either side has closed the connection.
func isClosedConnection(err error) bool {
	var codec interface{ Cause() error } // the errors of go-msgpack have no Unwrap method
	if errors.As(err, &codec) {
		err = codec.Cause()
	}
	return errors.Is(err, net.ErrClosed) || errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE)
}

// RequestVote implements raft.Transport.
func (t transport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, q *raft.RequestVoteRequest, reply *raft.RequestVoteResponse,
) error {
	if !t.votes.allows(q.LastLogIndex) {
		return errCatchingUp
	}
	return redial(func() error { return t.NetworkTransport.RequestVote(id, addr, q, reply) })
}

// RequestPreVote implements raft.WithPreVote.
func (t transport) RequestPreVote(
	id raft.ServerID, addr raft.ServerAddress, q *raft.RequestPreVoteRequest, reply *raft.RequestPreVoteResponse,
) error {
	if !t.votes.allows(q.LastLogIndex) {
		return errCatchingUp
	}
	return redial(func() error { return t.NetworkTransport.RequestPreVote(id, addr, q, reply) })
}

// TimeoutNow implements raft.Transport.
func (t transport) TimeoutNow(
	id raft.ServerID, addr raft.ServerAddress, q *raft.TimeoutNowRequest, reply *raft.TimeoutNowResponse,
) error {
	return redial(func() error { return t.NetworkTransport.TimeoutNow(id, addr, q, reply) })
}
