package dispatch

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

// TestAssignmentOfAnySize checks that a node receives an assignment that is longer than the maximum message, and also
// such a difference. A node of version 1, which does not support pieces, must get an error instead.
func TestAssignmentOfAnySize(t *testing.T) {
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	f := newFixture()
	found(f)
	text := strings.Repeat("x", 1_000_000)
	large := func(id string) api.Op {
		task := aTask(id, "s", "n1", "net1")
		task.Spec.ContainerSpec = &swarm.ContainerSpec{Env: []string{text}}
		return api.Create(task)
	}
	const many = 70
	ops := []api.Op{api.Create(aService("s", 0))}
	for i := range many {
		ops = append(ops, large(fmt.Sprint("t", i)))
	}
	for i := range 250 {
		ops = append(ops, api.Create(aTask(fmt.Sprint("small", i), "s", "n1", "net1")))
	}
	f.must(ops...)
	addr := port(t, f.Dispatcher, source(root, "m1", swarm.NodeRoleManager))
	f.lead(t)

	agent, r := newFakeAgent(), &replica{}
	calls := rpc.NewClient(source(root, "n1", swarm.NodeRoleWorker), nil)
	defer calls.Close()
	client := &Client{RPC: calls, NodeID: "n1", Managers: func() []string { return []string{addr} }}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- client.Run(ctx, r.apply, agent) }()
	waitLong(t, func() bool { return r.count() > 0 })
	if r.get(api.KindTask, "t69") == nil || r.get(api.KindTask, "small249") == nil ||
		r.get(api.KindNetwork, "net1") == nil ||
		r.get(api.KindNode, "n2") == nil {
		t.Errorf("the first assignment is not whole")
	}
	f.must(large("late"))
	waitLong(t, func() bool { return r.get(api.KindTask, "late") != nil })
	cancel()
	<-done
	if len(r.errors) > 0 {
		t.Error(r.errors)
	}
	stream, err := calls.Stream(t.Context(), addr, sessionPath, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	var first api.Assignment
	if err := stream.Next(&first); err == nil {
		t.Errorf("a node of version 1 was told of %d objects, and more %t", len(first.Ops), first.More)
	}
}

func waitLong(t *testing.T, what func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !what(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("waited in vain")
		}
	}
}
