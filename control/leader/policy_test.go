package leader

import (
	"reflect"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
)

func TestPolicyChangeReplacesNoTask(t *testing.T) {
	m := newModel(t, 3)
	spec, networkID := replicatedSpec("db", 3), m.network("back").ID
	spec.TaskTemplate.Networks = []swarm.NetworkAttachmentConfig{{Target: networkID}}
	id := m.create(spec)
	m.settle(time.Minute)
	m.mustRun(id, 3)
	state := func() []any {
		n := m.view().Network(networkID)
		return []any{m.view().TasksByService(id), m.view().Service(id).Endpoint, n.VNI, n.IPAMOptions}
	}
	before := state()
	for _, policy := range []map[string]string{
		{labels.AllowMode: "watch"}, {labels.AllowFrom: "api:5432", labels.AllowTo: "none"}, nil,
	} {
		m.update(id, func(s *swarm.ServiceSpec) { s.Labels = policy })
		n := m.view().Network(networkID).Copy()
		n.Spec.Labels = policy
		m.commit(api.Update(n))
		m.settle(time.Hour)
		if !reflect.DeepEqual(state(), before) {
			t.Fatalf("the labels %v changed tasks or addresses:\n%s", policy, m.dump(id))
		}
	}
}
