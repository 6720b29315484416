package snapshots

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/seal"
	"shoal/control/store"
	"shoal/internal/durable"
)

var founded = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const day = 24 * time.Hour

type fixture struct {
	*testing.T
	store  *store.Store
	keeper *Keeper
}

func newFixture(t *testing.T, dir, clusterID string) *fixture {
	f := &fixture{t, store.New(), NewKeeper(dir, clusterID, nil)}
	c := &api.Cluster{ClusterVersion: api.ClusterVersion{Managers: firstVersion, Nodes: firstVersion}}
	c.ID = clusterID
	f.must(f.store.Commit(1, founded, []api.Op{api.Create(c)}))
	return f
}

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) update(change func(*api.Cluster)) {
	c := *f.store.View().Cluster()
	change(&c)
	f.must(f.store.Commit(f.store.View().Index()+1, founded, []api.Op{api.Update(&c)}))
}

func (f *fixture) setKey(key []byte) error {
	f.update(func(c *api.Cluster) { c.UnlockKey = key })
	return f.keeper.SetKey(key)
}

func (f *fixture) list() []Snapshot {
	list, err := List(f.keeper.dir)
	f.must(err)
	return list
}

func (f *fixture) sync(age time.Duration) []Snapshot {
	f.Helper()
	f.must(f.keeper.Sync(founded.Add(age), f.store))
	return f.list()
}

func (f *fixture) read(s Snapshot, key []byte) (*store.Store, error) {
	file, err := Open(f.keeper.dir, s.Name)
	f.must(err)
	defer file.Close()
	return Read(file, seal.FormatUnlockKey(key), nil)
}

func TestScheduleSurvivesRestartsAndClockJumps(t *testing.T) {
	dir, saved := t.TempDir(), 0
	for _, step := range []struct {
		age time.Duration
		due bool
	}{
		{0, true}, {59 * time.Second, false}, {time.Hour, true}, {119 * time.Minute, false}, {2 * time.Hour, true},
		{day, true}, {day + 11*time.Hour, false}, {day + 12*time.Hour, true}, {day + 11*time.Hour, false},
		{200 * day, true}, {200 * day, false}, {2 * day, true}, {2*day + time.Hour, false},
		{-90 * day, true}, {-90*day + time.Hour, false},
	} {
		if step.due {
			saved++
		}
		list := newFixture(t, dir, "a").sync(step.age)
		if list[0].sequence != saved || len(list) != min(saved, keepScheduled) {
			t.Fatalf("at %v, want %d saves: %+v", step.age, saved, list)
		}
	}
}

func TestUpgradeIsSavedOnceAndKept(t *testing.T) {
	dir := t.TempDir()
	for i := range keepScheduled + 2 { // each restart replays the log
		f := newFixture(t, dir, "a")
		f.update(func(c *api.Cluster) { c.RaiseVersion(nil) })
		list := f.sync(time.Duration(i) * day)
		saved, err := f.read(list[len(list)-1], nil)
		f.must(err)
		if saved.View().Cluster().AgreedVersion().Managers != firstVersion || len(list) != min(i+1, keepScheduled)+1 {
			t.Fatalf("after %d restarts: %+v", i, list)
		}
	}
}

func TestSnapshotsFollowTheUnlockKey(t *testing.T) {
	f := newFixture(t, t.TempDir(), "a")
	f.sync(0)
	var previous []byte
	for i, key := range [][]byte{seal.NewUnlockKey(), seal.NewUnlockKey(), nil} {
		f.must(f.setKey(key))
		for _, s := range append(f.list(), f.sync(time.Duration(i+1)*day)...) {
			saved, err := f.read(s, key)
			f.must(err)
			if s.Sealed != (key != nil) || s.Sealed && !bytes.Equal(saved.View().Cluster().UnlockKey, key) {
				t.Errorf("%+v does not use key %d", s, i)
			}
			if _, err := f.read(s, previous); api.KindOf(err) != api.Invalid {
				t.Errorf("%s with the previous key: %v", s.Name, err)
			}
		}
		previous = key
	}
}

func TestNewUnlockKeyIsNotSavedUnsealed(t *testing.T) {
	f := newFixture(t, t.TempDir(), "a")
	f.update(func(c *api.Cluster) { c.UnlockKey = seal.NewUnlockKey() })
	if list := f.sync(0); len(list) > 0 {
		t.Errorf("saved before SetKey: %+v", list)
	}
}

func TestFailedWritesAreRetried(t *testing.T) {
	f := newFixture(t, t.TempDir(), "a")
	f.must(f.setKey(seal.NewUnlockKey()))
	obstacle := filepath.Join(f.sync(0)[0].Path+durable.TempSuffix, "obstacle")
	f.must(os.MkdirAll(obstacle, 0o700))
	f.update(func(c *api.Cluster) { c.RaiseVersion(nil) })
	key := seal.NewUnlockKey()
	if f.setKey(key) == nil || f.keeper.Sync(founded.Add(day), f.store) == nil {
		t.Fatal("a failed write was not reported")
	}
	f.must(os.Remove(obstacle))
	list := f.sync(day)
	if len(list) != 3 {
		t.Errorf("want an upgrade and two scheduled snapshots: %+v", list)
	}
	for _, s := range list {
		_, err := f.read(s, key)
		f.must(err)
	}
}

func TestOtherFilesAreNotChanged(t *testing.T) {
	dir := t.TempDir()
	former := newFixture(t, dir, "former").sync(0)[0]
	f := newFixture(t, dir, "a")
	f.must(os.WriteFile(filepath.Join(dir, "mine.gz"), nil, 0o600))
	f.must(os.WriteFile(f.sync(0)[0].Path+durable.TempSuffix, nil, 0o600))
	f.must(f.setKey(seal.NewUnlockKey()))
	f.must(f.keeper.RemoveAll())
	if left, err := os.ReadDir(dir); err != nil || len(left) != 2 || f.list()[0] != former {
		t.Errorf("remaining files: %v, %v", left, err)
	}
	for _, name := range []string{"mine.gz", "../" + filepath.Base(dir) + "/" + former.Name} {
		if _, err := Open(dir, name); api.KindOf(err) != api.NotFound {
			t.Errorf("open %s: %v", name, err)
		}
	}
}
