package store

import (
	"strings"
	"testing"

	"shoal/control/api"
)

// TestEveryKind checks that an object of any kind wakes its watchers, survives a snapshot, is found and can be removed.
func TestEveryKind(t *testing.T) {
	for i, kind := range api.Kinds {
		t.Run(string(kind.Kind), func(t *testing.T) {
			f := newFixture(t)
			if kind.SentTo == api.AllNodes && kind.Since > 1 { // such a kind requires upgraded nodes
				cluster := &api.Cluster{}
				cluster.ID = "c"
				cluster.RaiseVersion(nil)
				f.do(api.Create(cluster))
			}
			k := api.Key{Kind: kind.Kind, ID: "x1"}
			woken, other := f.Changed(k.Kind), f.Changed(api.Kinds[(i+1)%len(api.Kinds)].Kind)
			f.do(api.Create(api.DeleteByKey(k).Object))
			if !closed(woken) || closed(other) {
				t.Error("the wrong watchers woke")
			}
			var snapshot strings.Builder
			if err := f.Save(&snapshot); err != nil {
				t.Fatal(err)
			}
			if err := f.Restore(strings.NewReader(snapshot.String())); err != nil {
				t.Fatal(err)
			}
			if o := f.View().Object(k); o == nil || api.KeyOf(o) != k {
				t.Errorf("after a snapshot it is %v", o)
			}
			f.do(api.DeleteByKey(k))
			if o := f.View().Object(k); o != nil {
				t.Errorf("after its removal it is %v", o)
			}
		})
	}
}

func TestFindWithoutNames(t *testing.T) {
	f := newFixture(t)
	f.do(api.Create(&api.PendingRelease{ID: "s1.7"}))
	if r, err := Find[*api.PendingRelease](f.View(), "s1"); err != nil || r.ID != "s1.7" {
		t.Errorf("s1 is %v, %v", r, err)
	}
	if _, err := Find[*api.PendingRelease](f.View(), "web"); api.KindOf(err) != api.NotFound {
		t.Errorf("web: %v", err)
	}
}
