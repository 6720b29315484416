package dockerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/bootstrap"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/control/seal"
	"shoal/control/store"
)

// epoch is the time of the first commit; every later one is a second after.
var epoch = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// cluster is a single manager: a real store behind the API, a proposer that passes operations through JSON as a Raft
// log does, and a lifecycle that refuses what the real one refuses.
type cluster struct {
	testing.TB
	store  *store.Store
	api    *API
	router *wire.Router

	mu   sync.Mutex
	info swarm.Info
	// asked counts the calls of Info, which reads every node on a real manager.
	asked int
	// known are the networks assigned to a worker.
	known []network.Inspect
	// interfere runs once, before the next commit, like another client that is faster.
	interfere func()
}

func newCluster(t testing.TB) *cluster {
	c := &cluster{TB: t, store: store.New()}
	c.info.LocalNodeState = swarm.LocalNodeStateInactive
	c.api = New(Config{Store: c.current, Proposer: c, Lifecycle: c, LocalNetworks: c})
	c.router = wire.NewRouter(slog.New(slog.NewTextHandler(io.Discard, nil)))
	wire.HandlePing(c.router, c.Info)
	c.api.Mount(c.router)
	c.api.mountOverview(c.router)
	c.api.mountLocalVolumes(c.router)
	c.api.mountHTTP(c.router)
	c.api.mountNetworkUpdate(c.router)
	c.router.Handle(routes.Info, func(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
		return wire.WriteJSON(w, http.StatusOK, system.Info{ID: "x", Name: "h1", OSType: "linux", Swarm: c.Info()})
	})
	return c
}

// newManager is newCluster after swarm init.
func newManager(t testing.TB) *cluster {
	c := newCluster(t)
	if _, err := c.Init(t.Context(), swarm.InitRequest{ListenAddr: "0.0.0.0:2377"}); err != nil {
		t.Fatal(err)
	}
	return c
}

// upgrade gives the manager, which has version 1 at first, and its cluster this version of the protocol.
func (c *cluster) upgrade() {
	self, agreed := c.self().Copy(), c.store.View().Cluster().Copy()
	self.Description = api.WithVersion(self.Description, api.ProtocolVersion)
	c.commit(api.Update(self))
	agreed.RaiseVersion([]*api.Node{self})
	c.commit(api.Update(agreed))
}

func (c *cluster) Info() swarm.Info {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked++
	return c.info
}

// current returns the store while the node is a manager, otherwise nil.
func (c *cluster) current() *store.Store {
	if !c.Info().ControlAvailable {
		return nil
	}
	return c.store
}

func (c *cluster) become(state swarm.LocalNodeState, manager bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.info.LocalNodeState, c.info.ControlAvailable = state, manager
}

// TryExternalCA implements Lifecycle: only servers whose name begins with ca issue certificates.
func (c *cluster) TryExternalCA(_ context.Context, url string, _ []byte) error {
	if !strings.HasPrefix(url, "https://ca") {
		return errors.New("connection refused")
	}
	return nil
}

func (c *cluster) Init(ctx context.Context, req swarm.InitRequest) (string, error) {
	if c.store.View().Cluster() != nil {
		return "", api.Errorf(api.Unavailable, textPart)
	}
	root, err := ca.NewRoot(time.Now())
	if err != nil {
		return "", err
	}
	f := bootstrap.Params{
		ClusterID: api.NewID(), NodeID: api.NewID(), IngressID: api.NewID(),
		RootCertPEM: root.CertPEM(), RootKeyPEM: []byte("key"),
		Tokens:    swarm.JoinTokens{Worker: ca.NewToken(root.Cert).Reveal(), Manager: ca.NewToken(root.Cert).Reveal()},
		GossipKey: bytes.Repeat([]byte{1}, 32), UnlockKey: unlockKeyFor(req.Spec),
		Report: api.NodeReport{
			Addr: "10.77.0.1", DataPathAddr: "10.77.0.1", RaftAddr: "10.77.0.1:2377",
			Description: swarm.NodeDescription{
				Hostname: "h1", Platform: swarm.Platform{Architecture: "x86_64", OS: "linux"}},
		},
	}
	ops, err := bootstrap.InitialOps(req, f)
	if err != nil {
		return "", err
	}
	if err := c.Propose(ctx, ops); err != nil {
		return "", err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.info.NodeID, c.info.NodeAddr = f.NodeID, "10.77.0.1"
	c.info.LocalNodeState, c.info.ControlAvailable = swarm.LocalNodeStateActive, true
	return f.NodeID, nil
}

// lockedWith is the unlock key of the harness, which has no disk.
var lockedWith = bytes.Repeat([]byte{2}, 32)

func unlockKeyFor(s swarm.Spec) []byte {
	if s.EncryptionConfig.AutoLockManagers {
		return lockedWith
	}
	return nil
}

func (c *cluster) Unlock(_ context.Context, text string) error {
	if key, err := seal.ParseUnlockKey(text); err != nil || !bytes.Equal(key, lockedWith) {
		return api.Errorf(api.Invalid, "swarm could not be unlocked: invalid key provided")
	}
	c.become(swarm.LocalNodeStateActive, true)
	return nil
}

func (c *cluster) Join(_ context.Context, req swarm.JoinRequest) error {
	if _, err := ca.ParseToken(req.JoinToken); err != nil {
		return err
	}
	c.become(swarm.LocalNodeStateActive, false)
	return nil
}

func (c *cluster) Leave(context.Context, bool) error {
	c.become(swarm.LocalNodeStateInactive, false)
	return nil
}

func (c *cluster) List() []network.Inspect {
	var n network.Inspect
	n.Name, n.ID, n.Scope, n.Driver = "bridge", "b0b0", "local", "bridge"
	return append([]network.Inspect{n}, c.known...)
}

// Create makes a network of the node.
func (c *cluster) Create(_ context.Context, n *api.Network) error {
	n.DriverState = *n.Spec.DriverConfiguration
	c.known = append(c.known, ShowBridge(n, nil))
	return nil
}

// Remove removes a network of the node.
func (c *cluster) Remove(_ context.Context, id string) error {
	c.known = slices.DeleteFunc(c.known, func(n network.Inspect) bool { return n.ID == id })
	return nil
}

// Propose commits the operations as a log entry would.
func (c *cluster) Propose(_ context.Context, ops []api.Op) error {
	c.mu.Lock()
	interfere := c.interfere
	c.interfere = nil
	c.mu.Unlock()
	if interfere != nil {
		interfere()
	}
	raw, err := json.Marshal(ops)
	if err != nil {
		return err
	}
	var decoded []api.Op
	if err := json.Unmarshal(raw, &decoded); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.append(decoded); err != nil {
		return err
	}
	return c.append(c.counted())
}

func (c *cluster) append(ops []api.Op) error {
	if len(ops) == 0 {
		return nil
	}
	next := c.store.View().Index() + 1
	return c.store.Commit(next, epoch.Add(time.Duration(next)*time.Second), ops)
}

// counted returns what a leader writes after it has changed Raft's members.
func (c *cluster) counted() (ops []api.Op) {
	for _, n := range c.store.View().Nodes() {
		if hasRole(n) || n.ManagerStatus == nil && n.Status.State == swarm.NodeStateDown {
			continue // a node that is down is not added
		}
		n = n.Copy()
		if n.ManagerStatus = nil; n.Spec.Role == swarm.NodeRoleManager {
			n.ManagerStatus = &swarm.ManagerStatus{Reachability: swarm.ReachabilityReachable, Addr: "10.77.0.9:2377"}
		}
		ops = append(ops, api.NodeStatus(api.PartManager, n))
	}
	return ops
}

func (c *cluster) commit(ops ...api.Op) {
	c.Helper()
	if err := c.Propose(c.Context(), ops); err != nil {
		c.Fatal(err)
	}
}

// do makes a request and returns status and body.
func (c *cluster) do(method, path string, body any) (int, string) {
	c.Helper()
	var in io.Reader
	if text, ok := body.(string); ok {
		in = bytes.NewBufferString(text)
	} else if body != nil {
		raw, err := json.Marshal(body)
		if err != nil {
			c.Fatal(err)
		}
		in = bytes.NewReader(raw)
	}
	r := httptest.NewRequest(method, path, in)
	if in != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	w := httptest.NewRecorder()
	c.router.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

// get sends a request that must be answered with 200.
func (c *cluster) get(path string, into any) string {
	c.Helper()
	code, body := c.do("GET", path, nil)
	if code != http.StatusOK {
		c.Fatalf("GET %s: %d %s", path, code, body)
	}
	if err := json.Unmarshal([]byte(body), into); err != nil {
		c.Fatalf("GET %s: %v in %s", path, err, body)
	}
	return body
}

// create creates a service that must be accepted, and returns its id.
func (c *cluster) create(spec swarm.ServiceSpec) string {
	c.Helper()
	code, body := c.do("POST", "/v1.47/services/create", spec)
	var out swarm.ServiceCreateResponse
	if code != http.StatusCreated || json.Unmarshal([]byte(body), &out) != nil {
		c.Fatalf("create: %d %s", code, body)
	}
	return out.ID
}

func (c *cluster) createNetwork(name string) string {
	c.Helper()
	code, body := c.do("POST", "/networks/create", network.CreateRequest{Name: name, Driver: "overlay"})
	var out network.CreateResponse
	if code != http.StatusCreated || json.Unmarshal([]byte(body), &out) != nil {
		c.Fatalf("network create: %d %s", code, body)
	}
	return out.ID
}

// spec is a small valid service.
func spec(name string, edit ...func(*swarm.ServiceSpec)) swarm.ServiceSpec {
	s := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name}}
	s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "shoal/whoami:latest"}
	for _, e := range edit {
		e(&s)
	}
	return s
}

func publish(ports ...swarm.PortConfig) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) { s.EndpointSpec = &swarm.EndpointSpec{Ports: ports} }
}

func attach(networks ...string) func(*swarm.ServiceSpec) {
	return func(s *swarm.ServiceSpec) {
		for _, n := range networks {
			s.TaskTemplate.Networks = append(s.TaskTemplate.Networks, swarm.NetworkAttachmentConfig{Target: n})
		}
	}
}

// addTask puts a running task of the service on the node, as the planners would.
func (c *cluster) addTask(serviceID, nodeID string, slot int, edit ...func(*api.Task)) *api.Task {
	c.Helper()
	s := c.store.View().Service(serviceID)
	t := &api.Task{SpecVersion: s.SpecVersion, ServiceName: s.Spec.Name}
	t.ID, t.ServiceID, t.NodeID, t.Slot = api.NewID(), serviceID, nodeID, slot
	t.Spec, t.DesiredState = s.Spec.TaskTemplate, swarm.TaskStateRunning
	t.Status.State = swarm.TaskStateRunning
	for i, a := range s.Spec.TaskTemplate.Networks {
		n := c.store.View().Network(a.Target)
		addr := netip.AddrFrom4([4]byte{10, 0, byte(i + 1), byte(slot + 10)})
		t.NetworksAttachments = append(t.NetworksAttachments, swarm.NetworkAttachment{
			Network: n.Network, Addresses: []netip.Prefix{netip.PrefixFrom(addr, 24)},
		})
	}
	for _, e := range edit {
		e(t)
	}
	c.commit(api.Create(t))
	return c.store.View().Task(t.ID)
}

func (c *cluster) addNode(name string, role swarm.NodeRole, state swarm.NodeState) *api.Node {
	c.Helper()
	n := &api.Node{Number: uint32(len(c.store.View().Nodes()) + 1)}
	n.ID = api.NewID()
	n.Spec.Role, n.Spec.Availability = role, swarm.NodeAvailabilityActive
	n.Description.Hostname = name
	n.Status = swarm.NodeStatus{State: state, Addr: "10.77.0.9"}
	if role == swarm.NodeRoleManager {
		n.ManagerStatus = &swarm.ManagerStatus{Reachability: swarm.ReachabilityReachable, Addr: "10.77.0.9:2377"}
	}
	c.commit(api.Create(n))
	return c.store.View().Node(n.ID)
}

func (c *cluster) self() *api.Node { return c.store.View().Node(c.Info().NodeID) }
