package api

import (
	"fmt"
	"testing"
)

func TestClusterRemembersTheNewestRemovals(t *testing.T) {
	c := &Cluster{ClusterVersion: ClusterVersion{Managers: RemovalVersion}}
	var before Cluster
	for i := range MaxRemovedNodes + 2 {
		n := &Node{}
		n.ID, before = fmt.Sprint(i), *c
		c.RecordRemoval(n)
	}
	if len(c.RemovedNodes) != MaxRemovedNodes || c.RemovedNode("1") != nil || c.RemovedNode("2") == nil {
		t.Errorf("%d records, starting with %v", len(c.RemovedNodes), c.RemovedNodes[0])
	}
	if before.RemovedNode("1") == nil || before.RemovedNode(fmt.Sprint(MaxRemovedNodes+1)) != nil {
		t.Error("an earlier version of the cluster was modified")
	}
}
