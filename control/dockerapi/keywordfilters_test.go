package dockerapi

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"
)

// As in Swarm, a keyword in a filter can have any letter case, and an empty keyword filters nothing.
func TestKeywordFilters(t *testing.T) {
	c := newManager(t)
	worker := c.addNode("h2", swarm.NodeRoleWorker, swarm.NodeStateReady)
	c.addTask(c.create(spec("web")), worker.ID, 1)
	for path, want := range map[string]int{
		`/nodes?filters={"role":["Worker"]}`:            1,
		`/nodes?filters={"role":[""]}`:                  2,
		`/nodes?filters={"membership":["ACCEPTED"]}`:    2,
		`/nodes?filters={"membership":["pending"]}`:     0,
		`/nodes?filters={"membership":[""]}`:            2,
		`/tasks?filters={"desired-state":["Running"]}`:  1,
		`/tasks?filters={"desired-state":["shutdown"]}`: 0,
		`/tasks?filters={"desired-state":[""]}`:         1,
	} {
		var list []any
		c.get(path, &list)
		if len(list) != want {
			t.Errorf("%s lists %d objects, want %d", path, len(list), want)
		}
	}
}
