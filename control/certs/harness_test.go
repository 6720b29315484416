package certs

import (
	"context"
	"encoding/json"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

const (
	host = "shop.example.com"
	day  = 24 * time.Hour
)

// world is a real store whose operations pass through JSON, as they do in the Raft log.
type world struct {
	*testing.T
	store *store.Store
	mu    sync.Mutex
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, store: store.New()}
	cluster := &api.Cluster{}
	cluster.ClusterVersion = api.ClusterVersion{Managers: api.ProtocolVersion, Nodes: api.ProtocolVersion}
	cluster.ID = "cluster"
	w.commit(api.Create(cluster))
	return w
}

func (w *world) propose(ctx context.Context, ops []api.Op) error {
	ops, err := api.CompatibleOps(ops, w.store.View().Cluster(), w.store.View().Nodes)
	if err != nil {
		return err
	}
	raw, err := json.Marshal(ops)
	if err != nil {
		return err
	}
	var decoded []api.Op
	if err := json.Unmarshal(raw, &decoded); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := ctx.Err(); err != nil { // the leadership has ended
		return err
	}
	return w.store.Commit(w.store.View().Index()+1, time.Now().UTC(), decoded)
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) commit(ops ...api.Op) {
	w.Helper()
	w.must(w.propose(w.Context(), ops))
}

// deploy replaces the service that has the host name.
func (w *world) deploy(stack, tls string) {
	w.remove()
	s := &api.Service{}
	s.ID, s.Spec.Name = api.NewID(), "web"
	s.Spec.Labels = map[string]string{api.LabelStack: stack, labels.HTTPHost: host, labels.HTTPTLS: tls}
	w.commit(api.Create(s))
}

func (w *world) remove() {
	for _, s := range w.store.View().Services() {
		w.commit(api.Delete(s))
	}
}

// putSecret creates or replaces a secret.
func (w *world) putSecret(name string, data []byte) {
	if old := w.store.View().File(api.KindSecret, name); old != nil {
		w.commit(api.Delete(old))
	}
	w.commit(api.Create(newSecret(name, data)))
}

func newSecret(name string, data []byte) api.FileObject {
	spec := swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}, Data: data}
	return api.NewFileObject(api.KindSecret, api.NewID(), spec, api.FileVersion{})
}

func (w *world) setAccount(account api.ACMEAccount) {
	next := *w.store.View().Cluster()
	next.HTTP.ACME = account
	w.commit(api.Update(&next))
}

func (w *world) cert() *api.Certificate { return w.store.View().Certificate(host) }

func (w *world) edit(change func(*api.Certificate)) {
	next := *w.cert()
	change(&next)
	w.commit(api.Update(&next))
}

// settle commits plans until there is nothing to commit, and returns the last plan.
func (w *world) settle(now time.Time) *plan {
	w.Helper()
	for range 5 {
		p := makePlan(now, w.store.View())
		if len(p.ops) == 0 {
			return p
		}
		w.commit(p.ops...)
	}
	w.Fatal("the planner keeps changing the state")
	return nil
}
