package join

import (
	"bytes"
	"net"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
)

func TestUnlockKey(t *testing.T) {
	c := newCluster()
	c.leader = c.serve(t, "m1")
	follower := c.serve(t, "m2")
	locked := c.store.View().Cluster().Copy()
	locked.UnlockKey = bytes.Repeat([]byte{7}, 32)
	if err := c.Propose(t.Context(), []api.Op{api.Update(locked)}); err != nil {
		t.Fatal(err)
	}
	ask := func(token ca.Token, managers ...string) ([]byte, error) {
		creds := must(Join(t.Context(), Request{Remotes: managers, Token: token.Reveal(), Hostname: "h"}))
		client := rpc.NewClient(ca.NewSource(creds.Credentials), nil)
		defer client.Close()
		return UnlockKey(t.Context(), client, managers)
	}
	if key, err := ask(c.manager, follower); err != nil || !bytes.Equal(key, locked.UnlockKey) {
		t.Errorf("a manager is told %x, %v", key, err)
	}
	if key, err := ask(c.worker, c.leader); api.KindOf(err) != api.Forbidden || key != nil {
		t.Errorf("a worker is told %x, %v", key, err)
	}
}

// TestUnlockKeyOfVersion1 asks a manager that does not have the route.
func TestUnlockKeyOfVersion1(t *testing.T) {
	c := newCluster()
	csr, key, err := ca.NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	cert := must(c.root.Issue(
		csr, ca.Identity{NodeID: "m1", Role: swarm.NodeRoleManager, ClusterID: "c1"}, time.Now(), 0))
	source := ca.NewSource(must(ca.NewCredentials(key, cert, c.root.CertPEM())))
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	server := rpc.New(rpc.Config{Listener: l, Advertise: l.Addr().String(), Source: source, Handler: rpc.NewMux(nil)})
	defer server.Close()
	client := rpc.NewClient(source, nil)
	defer client.Close()
	if key, err := UnlockKey(t.Context(), client, []string{l.Addr().String()}); err != nil || key != nil {
		t.Errorf("it tells %x, %v", key, err)
	}
}
