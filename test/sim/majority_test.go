package sim

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"shoal/test/framework/lab"
)

// TestPowerCutsAreNamed: whoever asks for a container of a node without power, or wants one on an overlay while most
// managers have none, reads the reason within a few seconds instead of waiting.
func TestPowerCutsAreNamed(t *testing.T) {
	parallel(t)
	seed := seed(t)
	// The node must be declared down, after three heartbeats, before the connection attempt to it times out. The
	// gossip scale raises that timeout from 3 s to 12 s.
	c := newCluster(t, Config{
		Managers: 3, Election: 2 * time.Second, Heartbeat: time.Second, GossipScale: 4, Seed: seed})
	s := NewScript(c, seed, t.Logf)
	if err := s.op.CreateService(t.Context(), s.spec("agent", 0, lab.Global)); err != nil {
		t.Fatal(err)
	}
	if err := s.AtRest(t.Context()); err != nil {
		t.Fatal(err)
	}
	hosts := c.Hosts()
	hosts[2].PowerCut()
	refused(t, hosts[0], "/containers/agent."+hosts[2].nodeID()+"/exec", `{"Cmd":["hostname"]}`,
		"node "+hosts[2].name+" is down: use docker service ps")
	hosts[1].PowerCut()
	refused(t, hosts[0], "/containers/create", `{"Image":"shoal/whoami","HostConfig":{"NetworkMode":"ingress"}}`,
		"the cluster has no quorum: 1 of 3 managers are reachable")
}

// refused sends a request to a host's API, and expects the refusal in time.
func refused(t *testing.T, h *Host, path, body, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	began := time.Now()
	err := h.call(ctx, http.MethodPost, path, json.RawMessage(body), nil)
	if lab.Status(err) != http.StatusServiceUnavailable || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: %v", path, err)
	}
	t.Logf("%s took %s: %v", path, time.Since(began), err)
}
