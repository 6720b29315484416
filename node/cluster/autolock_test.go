package cluster

import (
	"context"
	"log/slog"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/bootstrap"
	"shoal/control/seal"
	"shoal/overlay/gossip"
)

// outdatedManager is a manager whose disk is locked with an older key than that of its cluster. It has a leader, but
// catches up only after start. keepLocked does not run, as if it were slow.
type outdatedManager struct {
	*member
	currentKey []byte
	start      func()
}

func newOutdatedManager(t *testing.T) outdatedManager {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	n := New(Config{StateDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), Underlay: gossip.SystemSockets{}},
		nil)
	must(n.autolock.SetKey(seal.NewUnlockKey()))
	free, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	addr := free.Addr().String()
	n.cfg.Underlay = listening{n.cfg.Underlay, free}
	founder := bootstrap.Params{
		ClusterID: api.NewID(), NodeID: api.NewID(), IngressID: api.NewID(), UnlockKey: seal.NewUnlockKey(),
		Report: api.NodeReport{DataPathAddr: "127.0.0.1", RaftAddr: addr},
	}
	founder.Report.Description = api.WithVersion(founder.Report.Description, api.ProtocolVersion)
	var req swarm.InitRequest
	req.Spec.EncryptionConfig.AutoLockManagers = true
	creds, err := n.createCA(&founder, &req)
	must(err)
	ops, err := bootstrap.InitialOps(req, founder)
	must(err)
	n.member, err = n.newMember(
		&State{NodeID: founder.NodeID, Role: swarm.NodeRoleManager, ListenAddr: addr, AdvertiseAddr: addr}, creds)
	must(err)
	var running sync.WaitGroup
	t.Cleanup(func() { running.Wait(); must(n.member.close()) })
	mgr := n.Manager()
	must(mgr.Bootstrap(t.Context(), ops))
	return outdatedManager{n.member, founder.UnlockKey, func() {
		running.Go(func() {
			if err := mgr.Run(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}}
}

// listening returns a listener that is already open.
type listening struct {
	gossip.Sockets
	listener net.Listener
}

func (l listening) Listen(string, string) (net.Listener, error) { return l.listener, nil }

// requireCurrentKey fails the test unless the manager could be unlocked with the cluster's key after a restart.
func (m outdatedManager) requireCurrentKey(t *testing.T) {
	t.Helper()
	restarted := m.node.newAutolock()
	if err := restarted.Load(); err != nil {
		t.Fatal(err)
	}
	if err := restarted.Unlock(m.currentKey); err != nil {
		t.Errorf("failed to unlock the disk with the current key: %v", err)
	}
}

// blockKeyFile makes writes of the unlock key fail.
func (m outdatedManager) blockKeyFile(t *testing.T) {
	t.Helper()
	if err := os.Remove(m.node.path(autolockFile)); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(m.node.path(autolockFile)+"/blocked", 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestUnlockWaitsForASlowManager(t *testing.T) {
	t.Parallel()
	m := newOutdatedManager(t)
	unlocked := make(chan error, 1)
	go func() { unlocked <- m.relockAfterUnlock(t.Context()) }()
	select {
	case err := <-unlocked:
		t.Fatalf("the unlock returned before the manager had caught up: %v", err)
	case <-time.After(2500 * time.Millisecond):
	}
	m.start()
	if err := <-unlocked; err != nil {
		t.Fatal(err)
	}
	m.requireCurrentKey(t)
}

func TestUnlockFailsIfTheKeyIsNotStored(t *testing.T) {
	t.Parallel()
	m := newOutdatedManager(t)
	expired, cancel := context.WithCancel(t.Context())
	cancel()
	if m.relockAfterUnlock(expired) == nil {
		t.Error("the unlock succeeded although the manager has not caught up")
	}
	m.blockKeyFile(t)
	m.start()
	if m.relockAfterUnlock(t.Context()) == nil {
		t.Error("the unlock succeeded although the key could not be written")
	}
}

func TestRequestsWaitUntilTheKeyIsStored(t *testing.T) {
	t.Parallel()
	m := newOutdatedManager(t)
	m.start()
	if err := m.node.AwaitManager(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	m.requireCurrentKey(t)
}

func TestTheKeyIsShownAlthoughItCannotBeStored(t *testing.T) {
	t.Parallel()
	m := newOutdatedManager(t)
	m.blockKeyFile(t)
	m.start()
	if err := m.node.AwaitManager(t.Context(), true); err != nil {
		t.Error(err)
	}
}

func TestLacksProposedKey(t *testing.T) {
	cluster := func(version uint64, key string) *api.Cluster {
		c := &api.Cluster{UnlockKey: []byte(key)}
		c.Version.Index = version
		return c
	}
	for _, row := range []struct {
		name          string
		own, proposed *api.Cluster
		want          bool
	}{
		{"the rotation is applied", cluster(6, "new"), cluster(5, "new"), false},
		{"a later rotation is applied", cluster(7, "newer"), cluster(5, "new"), false},
		{"the rotation is not applied", cluster(5, "old"), cluster(5, "new"), true},
		{"autolock is not turned off yet", cluster(5, "old"), cluster(5, ""), true},
		{"the key does not change", cluster(5, "old"), cluster(5, "old"), false},
	} {
		if got := lacksProposedKey(row.own, []api.Op{api.Update(row.proposed)}); got != row.want {
			t.Errorf("%s: %t, want %t", row.name, got, row.want)
		}
	}
}
