package agent

import (
	"context"
	"testing"
	"time"
)

// lateNode confirms after a number of attempts.
type lateNode struct {
	Endpoints
	starting       bool
	attempts, need int
}

func (n *lateNode) Starting([]string) bool { return n.starting }

func (n *lateNode) AwaitApplied(context.Context, string) []string {
	if n.attempts++; n.attempts < n.need {
		return []string{"late"}
	}
	return nil
}

func TestOnlyAStartingNodeGetsMoreTimeToConfirm(t *testing.T) {
	for _, row := range []struct {
		node              lateNode
		attempts, missing int
	}{
		{lateNode{starting: true, need: 3}, 3, 0},
		{lateNode{starting: true, need: 100}, startingAttempts, 1},
		{lateNode{need: 3}, 1, 1},
	} {
		missing := confirm(t.Context(), &row.node, "task", time.Second)
		if row.node.attempts != row.attempts || len(missing) != row.missing {
			t.Errorf("%+v: %v did not confirm", row, missing)
		}
	}
}
