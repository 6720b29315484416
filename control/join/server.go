package join

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/ca"
	"shoal/control/rpc"
	"shoal/control/store"
)

// Manager changes the cluster's state and Raft's members for the Server.
type Manager interface {
	// Propose commits operations and returns when the store holds them.
	Propose(ctx context.Context, ops []api.Op) error
	// RequireReadyLeader returns nil on the leader, else an rpc.NotLeaderError with the leader's address.
	RequireReadyLeader() error
	// AdmitVoter brings a manager one step closer to being a Raft voter: it first receives the log, and gets its vote
	// once it has caught up. last is the last index of its log. It is nil from a manager of an older version, which
	// becomes a voter at once. Repeated calls are harmless.
	AdmitVoter(ctx context.Context, nodeID, addr string, last *uint64) error
	// AwaitRemoval waits until the node is no longer a Raft member. It returns an error if ctx ends before.
	AwaitRemoval(ctx context.Context, nodeID string) error
}

// Server handles join requests on the managers.
type Server struct {
	// Store is this manager's store.
	Store   *store.Store
	Manager Manager
	// Source holds the certificate with which this manager authenticates to an external certificate authority.
	Source *ca.Source
	// Client forwards the joins of tunnel nodes to the leader.
	Client *rpc.Client
	// Served may be nil.
	Served *Served

	// numbering is held while a node gets its number, so that machines that join through this manager at the same
	// time do not conflict.
	numbering sync.Mutex
}

// Register adds the routes to mux.
func (s *Server) Register(mux *rpc.Mux) {
	mux.Open("POST "+joinPath, rpc.SmallLimits, withRemoteAddr(rpc.JSON(s.join)))
	mux.Open("POST "+tunnelPath, rpc.SmallLimits, withRemoteAddr(rpc.JSON(s.joinTunnel)))
	mux.Handle("POST "+forwardedPath, rpc.SmallLimits, rpc.JSON(s.admitTunnel), swarm.NodeRoleManager)
	mux.Handle("POST "+peersPath, rpc.SmallLimits, withRemoteAddr(rpc.JSON(s.peers)), swarm.NodeRoleWorker)
	mux.Handle("POST "+renewPath, rpc.SmallLimits, rpc.JSON(s.renew), swarm.NodeRoleManager, swarm.NodeRoleWorker)
	mux.Handle("POST "+voterPath, rpc.SmallLimits, rpc.Ack(s.enrol), swarm.NodeRoleManager)
	mux.Handle("POST "+unlockKeyPath, rpc.SmallLimits, rpc.JSON(s.unlockKey), swarm.NodeRoleManager)
}

// joinRequest is the body of a join request.
type joinRequest struct {
	Token, CSR, Hostname string
	DataPathAddr         netip.Addr
	Availability         swarm.NodeAvailability
	// ProtocolVersion is the protocol version of the machine's build; version 1 does not send it.
	ProtocolVersion int            `json:",omitempty"`
	Tunnel          *TunnelRequest `json:",omitempty"`
}

// issued holds a node's new certificate and the root certificates that it must trust, both as PEM.
type issued struct {
	Cert, Root string
	// SeenAs is the source address of the request. Peers is set for a tunnel node.
	SeenAs netip.Addr `json:",omitzero"`
	Peers  Peers      `json:",omitzero"`
}

// join admits a machine and returns its certificate. The node id is derived from the machine's key, so a machine that
// lost the answer and asks again gets the same id.
func (s *Server) join(ctx context.Context, _ string, in joinRequest) (issued, error) {
	if err := s.Manager.RequireReadyLeader(); err != nil {
		return issued{}, err
	}
	cluster, err := s.cluster()
	if err != nil {
		return issued{}, err
	}
	role, err := ca.RoleOf(cluster.JoinTokens, in.Token)
	if err != nil {
		return issued{}, err
	}
	nodeID, err := ca.NodeIDOf([]byte(in.CSR))
	if err != nil {
		return issued{}, err
	}
	availability := cmp.Or(in.Availability, swarm.NodeAvailabilityActive)
	if err := api.CheckAvailability(availability); err != nil {
		return issued{}, err
	}
	if err := s.checkDataPath(nodeID, in.DataPathAddr.Unmap()); err != nil {
		return issued{}, err
	}
	node := &api.Node{}
	node.ID = nodeID
	node.Spec.Role, node.Spec.Availability = role, availability
	node.Description.Hostname = in.Hostname
	node.Description = api.WithVersion(node.Description, in.ProtocolVersion)
	node.Status.State = swarm.NodeStateUnknown
	if known := s.Store.View().Node(nodeID); known != nil {
		return s.issue(ctx, known, in.CSR)
	}
	if in.Tunnel != nil {
		if err := makeTunnelNode(s.Store.View(), node, *in.Tunnel); err != nil {
			return issued{}, err
		}
	}
	// The certificate comes first: an external authority may refuse it, and then there is no node.
	out, err := s.issue(ctx, node, in.CSR)
	if err != nil {
		return issued{}, err
	}
	if err := s.create(ctx, node); err != nil {
		return issued{}, err
	}
	if now := s.Store.View().Cluster(); string(now.TrustedCAs()) != out.Root { // the authority has changed meanwhile
		return s.issue(ctx, node, in.CSR)
	}
	return out, nil
}

// checkDataPath refuses a machine whose data path address belongs to another address family than that of the other
// nodes: both ends of a tunnel need the same family. A machine that sends no address is accepted.
func (s *Server) checkDataPath(nodeID string, addr netip.Addr) error {
	for _, n := range s.Store.View().Nodes() {
		other := n.DataPathAddr.Unmap()
		if !addr.IsValid() || !other.IsValid() || n.ID == nodeID || addr.Is4() == other.Is4() {
			continue
		}
		return api.Errorf(api.Invalid, "data path address %s uses a different IP version than the cluster (%s uses "+
			"%s): specify a matching address with --data-path-addr", addr, n.Description.Hostname, other)
	}
	return nil
}

// create adds the node with a number of its own, unless it exists already. It tries again when another request has
// taken the number meanwhile.
func (s *Server) create(ctx context.Context, node *api.Node) error {
	s.numbering.Lock()
	defer s.numbering.Unlock()
	var refused error
	for range conflictTries {
		view := s.Store.View()
		if view.Node(node.ID) != nil {
			return nil
		}
		numbered := node.Copy()
		cluster, err := store.NumberNode(view, numbered)
		if err != nil {
			return err
		}
		refused = s.Manager.Propose(ctx, []api.Op{api.Update(cluster), api.Create(numbered)})
		if kind := api.KindOf(refused); kind != api.OutOfSequence && kind != api.Conflict {
			return refused
		}
	}
	return api.Errorf(api.Unavailable, "too many nodes are joining at the same time: %w", refused)
}

func (s *Server) cluster() (*api.Cluster, error) {
	if cluster := s.Store.View().Cluster(); cluster != nil {
		return cluster, nil
	}
	return nil, api.Errorf(api.Unavailable, "this manager has not loaded the cluster state yet")
}

// issue signs a certificate request for the node's id and role in the store.
func (s *Server) issue(ctx context.Context, node *api.Node, csr string) (issued, error) {
	cluster, err := s.cluster()
	if err != nil {
		return issued{}, err
	}
	id := ca.Identity{NodeID: node.ID, Role: node.Spec.Role, ClusterID: cluster.ID}
	cert, err := s.sign(ctx, cluster, id, []byte(csr))
	if err != nil {
		return issued{}, err
	}
	out := issued{Cert: string(cert), Root: string(cluster.TrustedCAs())}
	if from, err := netip.ParseAddrPort(remoteAddr(ctx)); err == nil {
		out.SeenAs = from.Addr().Unmap()
	}
	return out, nil
}

// sign asks the cluster's external certificate authorities in turn. If there are none, it signs with the cluster's
// own key.
func (s *Server) sign(ctx context.Context, cluster *api.Cluster, id ca.Identity, csr []byte) ([]byte, error) {
	var errs []error
	for _, e := range cluster.Spec.CAConfig.ExternalCAs {
		if !ca.SignsFor(e, cluster.CACert) {
			continue // it belongs to the previous or the next root certificate
		}
		root, err := ca.ParseAuthority(cluster.CACert)
		if err != nil {
			return nil, err
		}
		cert, err := (&ca.External{URL: e.URL, Cert: root, Source: s.Source}).Issue(ctx, csr, id)
		if err == nil {
			return cert, nil
		}
		errs = append(errs, err)
	}
	if len(errs) > 0 {
		return nil, api.Errorf(api.Internal, "no external CA could issue the certificate: %w", errors.Join(errs...))
	}
	root, err := ca.ParseRoot(cluster.CACert, cluster.CAKey)
	if err != nil {
		return nil, err
	}
	return root.Issue(csr, id, time.Now(), cluster.Spec.CAConfig.NodeCertExpiry)
}

type renewRequest struct{ CSR string }

// renew issues a new certificate with the role that the store gives the node. A worker's certificate ends the
// node's work as a manager, so a demoted manager gets it only after it was removed from Raft.
func (s *Server) renew(ctx context.Context, nodeID string, in renewRequest) (issued, error) {
	if err := s.Manager.RequireReadyLeader(); err != nil {
		return issued{}, err
	}
	node := s.Store.View().Node(nodeID)
	if node == nil {
		return issued{}, api.Errorf(api.Forbidden, "node %s is no longer part of the cluster", nodeID)
	}
	if node.Spec.Role == swarm.NodeRoleWorker {
		if err := s.Manager.AwaitRemoval(ctx, node.ID); err != nil {
			return issued{}, err
		}
	}
	return s.issue(ctx, node, in.CSR)
}

// voterRequest holds the address at which other managers reach the caller, and the last index of its log.
type voterRequest struct {
	Addr string
	Last *uint64 `json:",omitempty"`
}

// enrol brings the calling manager one step closer to being a Raft voter.
func (s *Server) enrol(ctx context.Context, nodeID string, in voterRequest) error {
	if err := s.Manager.RequireReadyLeader(); err != nil {
		return err
	}
	node := s.Store.View().Node(nodeID)
	if node == nil || node.Spec.Role != swarm.NodeRoleManager {
		return api.Errorf(api.Forbidden, "node %s is not a manager of the cluster", nodeID)
	}
	if err := checkHostPort(in.Addr); err != nil {
		return err
	}
	return s.Manager.AdmitVoter(ctx, nodeID, in.Addr, in.Last)
}

// unlockKeyReply holds the swarm's unlock key, which is empty without autolock.
type unlockKeyReply struct {
	UnlockKey []byte `json:"UnlockKey,omitempty"`
}

func (s *Server) unlockKey(context.Context, string, struct{}) (unlockKeyReply, error) {
	if err := s.Manager.RequireReadyLeader(); err != nil {
		return unlockKeyReply{}, err
	}
	cluster, err := s.cluster()
	if err != nil {
		return unlockKeyReply{}, err
	}
	return unlockKeyReply{cluster.UnlockKey}, nil
}
