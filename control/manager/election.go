package manager

import (
	"context"
	"net/http"

	"shoal/control/raftnode"
)

// peerMissesLeader asks another manager whether it has lost contact with the leader too. A manager that does not
// answer, or that does not have this route, counts as one that still has contact.
func (m *Manager) peerMissesLeader(
	ctx context.Context,
	addr string,
	q raftnode.SuspicionRequest,
) (answer raftnode.SuspicionReply) {
	if err := m.client.Call(ctx, addr, http.MethodPost, missesPath, q, &answer); err != nil {
		return raftnode.SuspicionReply{}
	}
	return answer
}

// connect checks whether a process listens at a manager's address.
func (m *Manager) connect(ctx context.Context, addr string) error {
	conn, err := m.cfg.Dial.OrDefault()(ctx, "tcp", addr)
	if err == nil {
		_ = conn.Close() // nothing was written
	}
	return err
}

func (m *Manager) serveMisses(
	_ context.Context,
	_ string,
	q raftnode.SuspicionRequest,
) (raftnode.SuspicionReply, error) {
	return m.raft.SuspectsLeader(q), nil
}
