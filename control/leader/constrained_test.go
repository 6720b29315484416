package leader

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
)

func TestConstrainedTaskWaitsUntilAnotherNodeFits(t *testing.T) {
	m := newDiskModel(t, 2)
	edit := func(id string, change func(*api.Node)) {
		n := *m.view().Node(id)
		change(&n)
		m.commit(api.Update(&n))
		m.rest()
	}
	atHome := func(n *api.Node) { n.Spec.Labels = map[string]string{"site": "home"} }
	becomes := func(state swarm.NodeState) func(*api.Node) { return func(n *api.Node) { n.Status.State = state } }
	edit("n1", atHome)
	spec := volumeSpec("app", 1, "")
	spec.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.site==home"}}
	id := m.deploy(spec)
	edit("n1", becomes(swarm.NodeStateDown))
	edit("n1", becomes(swarm.NodeStateReady))
	if tasks := m.view().TasksByService(id); len(tasks) != 1 || !tasks[0].ShouldRun() {
		t.Fatalf("the outage has replaced the task: %d tasks", len(tasks))
	}
	edit("n1", becomes(swarm.NodeStateDown))
	edit("n2", atHome)
	m.mustBeAt(id, "1:n2")
}
