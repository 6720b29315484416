package snapshots

import (
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

func TestNewestSnapshotHasNoRevokedAccess(t *testing.T) {
	f := newFixture(t, t.TempDir(), "a")
	commit := func(op api.Op) { f.must(f.store.Commit(f.store.View().Index()+1, founded, []api.Op{op})) }
	manager := &api.Node{Number: 1}
	manager.ID, manager.Spec.Role = "n", swarm.NodeRoleManager
	manager.Description = api.WithVersion(manager.Description, api.ProtocolVersion)
	commit(api.Create(manager))
	commit(api.Create(&api.User{ID: "u", Spec: api.UserSpec{Name: "anna", Role: api.RoleAdmin}}))
	editUser := func(edit func(*api.User)) {
		u := *store.Get[*api.User](f.store.View(), "u")
		edit(&u)
		commit(api.Update(&u))
	}
	newest := f.sync(0)[0].Name
	for _, step := range []struct {
		name    string
		do      func()
		revokes bool
	}{
		{"a restart", func() { f.keeper = NewKeeper(f.keeper.dir, "a", nil) }, false},
		{"a sign-in", func() { editUser(func(u *api.User) { u.Sessions = []api.Session{{Digest: "d"}} }) }, false},
		{"a lower role", func() { editUser(func(u *api.User) { u.Spec.Role = api.RoleReader }) }, true},
		{"a removed user", func() { commit(api.Delete(store.Get[*api.User](f.store.View(), "u"))) }, true},
		{"a new token", func() { f.update(func(c *api.Cluster) { c.JoinTokens.Manager = "new" }) }, true},
		{"a new CA", func() { f.update(func(c *api.Cluster) { c.CACert = []byte("new") }) }, true},
		{"a node that was removed before a restart", func() {
			commit(api.Delete(f.store.View().Node("n")))
			f.keeper = NewKeeper(f.keeper.dir, "a", nil)
		}, true},
	} {
		step.do()
		list := f.sync(0)
		if saved := list[0].Name != newest; saved != step.revokes || len(list) > 2 {
			t.Errorf("after %s: %v", step.name, list)
		}
		newest = list[0].Name
	}
}

func TestThePreviousReleaseKnowsTheSnapshotsOfAPendingUpgrade(t *testing.T) {
	f := newFixture(t, t.TempDir(), "a")
	f.sync(0)
	f.update(func(c *api.Cluster) {
		c.ClusterVersion.Managers, c.Spec.Labels = api.RemovalVersion-1, map[string]string{api.LabelUpgrade: "now"}
		c.JoinTokens.Manager = "new"
	})
	if list := f.sync(0); len(list) < 2 || list[0].Reason != scheduled {
		t.Errorf("got %v", list)
	}
}

// Release 4 does not know the directory. It would neither seal a file when autolock is turned on, nor delete it when
// the manager is demoted.
func TestNoSnapshotIsSavedWhileAManagerCanReturnToRelease4(t *testing.T) {
	for version := 1; version <= api.ProtocolVersion; version++ {
		for _, upgrade := range []string{"", "pending"} {
			f := newFixture(t, t.TempDir(), "a")
			f.update(func(c *api.Cluster) {
				c.ClusterVersion.Managers, c.Spec.Labels = version, map[string]string{api.LabelUpgrade: upgrade}
			})
			f.sync(0)
			f.update(func(c *api.Cluster) { c.JoinTokens.Manager = "new" })
			if list := f.sync(day); (len(list) > 0) != (version > 4) {
				t.Errorf("at version %d with the upgrade %q: %d snapshots", version, upgrade, len(list))
			}
		}
	}
}
