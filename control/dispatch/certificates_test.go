package dispatch

import (
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/store"
)

// sync waits until the replica has received all commits so far.
func (f *fixture) sync(t *testing.T, r *replica) {
	id := api.NewID()
	f.must(api.Create(aService(id, 10000+uint32(f.store.View().Index()))))
	waitFor(t, func() bool { return r.get(api.KindService, id) != nil })
}

func TestOnlyProxyNodesReceiveKeys(t *testing.T) {
	f, secret := newFixture(), []byte("key")
	found(f)
	for _, n := range f.store.View().Nodes() {
		n = n.Copy()
		n.Description = api.WithVersion(n.Description, api.HTTPVersion)
		f.must(api.ForceUpdate(n))
	}
	cluster := f.store.View().Cluster().Copy()
	cluster.ClusterVersion = api.ClusterVersion{Managers: api.HTTPVersion, Nodes: api.HTTPVersion}
	f.must(api.ForceUpdate(cluster))
	cluster = cluster.Copy()
	cluster.HTTP = api.HTTPSettings{ACME: api.ACMEAccount{Key: secret, Thumbprint: "t"}}
	cluster.HTTP.InternalCA.Key = secret
	f.must(api.ForceUpdate(cluster), api.Create(&api.Certificate{ID: "pending", Name: "b.example"}),
		api.Create(&api.Certificate{ID: "c", Name: "a.example", KeyPair: api.KeyPair{Chain: secret, Key: secret},
			Order: api.Order{Key: secret}}))
	setLabel := func(value string) {
		n := f.store.View().Node("n1").Copy()
		n.Spec.Labels = map[string]string{labels.HTTPNode: value}
		f.must(api.ForceUpdate(n))
	}
	setUnused := func(since time.Time) {
		c := *store.Get[*api.Certificate](f.store.View(), "c")
		c.UnusedSince = since
		f.must(api.ForceUpdate(&c))
	}
	setLabel("off")
	f.lead(t)
	proxy, _ := f.watch(t, "n1")
	for _, step := range []struct {
		name   string
		change func()
		want   bool
	}{
		{"proxy off", func() {}, false},
		{"proxy on", func() { setLabel("on") }, true},
		{"a task starts", func() { f.must(api.Create(aService("s", 0)), api.Create(aTask("t", "s", "n1"))) }, true},
		{"no route", func() { setUnused(time.Now()) }, false},
		{"route again", func() { setUnused(time.Time{}) }, true},
		{"new session", func() { proxy, _ = f.watch(t, "n1") }, true},
		{"proxy off again", func() { setLabel("off") }, false},
		{"change while off", func() { setUnused(time.Time{}) }, false},
	} {
		step.change()
		f.sync(t, proxy)
		c, has := proxy.get(api.KindCertificate, "c").(*api.Certificate)
		if has != step.want || has && (len(c.Key) == 0 || len(c.Order.Key) > 0) {
			t.Errorf("%s: the node has %+v", step.name, c)
		}
		if proxy.get(api.KindCertificate, "pending") != nil {
			t.Errorf("%s: the node has a certificate that is not issued yet", step.name)
		}
	}
	got := proxy.get(api.KindCluster, "cluster").(*api.Cluster).HTTP
	if len(got.ACME.Key)+len(got.InternalCA.Key) > 0 || got.ACME.Thumbprint != "t" {
		t.Errorf("the node has the settings %+v", got)
	}
}
