package dockerapi

import (
	"context"
	"net/http"
	"net/netip"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/store"
)

// Proposer commits changes to the cluster's state.
type Proposer interface {
	// Propose commits the operations as one transaction, all or none, and returns once a new View holds them. Errors
	// are api.Error: OutOfSequence if an object has changed since it was read, Conflict if a name is taken,
	// Unavailable without a leader or quorum.
	Propose(ctx context.Context, ops []api.Op) error
}

// Lifecycle makes the node join a cluster and leave it.
type Lifecycle interface {
	// Init starts a new cluster with this node as its manager and returns the
	// node's id. Empty fields of the request mean the default.
	Init(ctx context.Context, req swarm.InitRequest) (nodeID string, err error)
	// Join makes the node a member of the cluster that the managers at req.RemoteAddrs belong to.
	Join(ctx context.Context, req swarm.JoinRequest) error
	// Leave takes the node out of its cluster and deletes its copy of the cluster's state.
	Leave(ctx context.Context, force bool) error
	// Unlock lets a locked node take part in its cluster again. The error is api.Invalid for a wrong unlock key, and
	// api.Conflict if the node is not locked.
	Unlock(ctx context.Context, unlockKey string) error
	// TryExternalCA asks an external certificate authority, which issues certificates of the root certificate (PEM),
	// for one of this manager, and does not use it.
	TryExternalCA(ctx context.Context, url string, rootPEM []byte) error
	// Info returns the node's part in its cluster. Every request calls it, so it must answer from memory, without
	// blocking.
	Info() swarm.Info
}

// LocalNetworks has the networks of this node that are not in the store: bridge, host, none and its
// own bridges, and on a worker those of the cluster that it takes part in (ShowAssigned).
type LocalNetworks interface {
	// List returns the networks in the form that inspect shows.
	List() []network.Inspect
	// Create makes a bridge network that has its id and its specification.
	Create(ctx context.Context, n *api.Network) error
	// Remove removes one. The error is of kind api.Forbidden if containers are on it.
	Remove(ctx context.Context, id string) error
}

// Config has what the API needs from other packages. Store, Proposer and Lifecycle are required.
type Config struct {
	// Store returns this manager's copy of the cluster's state, nil while the node is not a manager. Every request
	// calls it.
	Store     func() *store.Store
	Proposer  Proposer
	Lifecycle Lifecycle
	// LocalNetworks may be nil: then only the cluster's networks are listed.
	LocalNetworks LocalNetworks
	// ResolveError returns an error if the client has just asked which image a name stands for, and there are several.
	// A service with that name alone is refused. It may be nil.
	ResolveError func(image string) error
	// PinImage resolves the image of a new version of a service. auth is the service's X-Registry-Auth header, and
	// current has the digests of the version before, if that has the same image. It may be nil: then nothing is pinned.
	PinImage func(ctx context.Context, image, auth string, current api.ImageDigests,
	) (digests api.ImageDigests, warnings []string, err error)
	// ImageVolumes returns the paths that an image declares as volumes. It may be nil: then images declare none.
	ImageVolumes func(ctx context.Context, image, auth string) ([]string, error)
	// Logs answers a request for the output of a service, or of one task of it if t is not nil. It may be nil: then
	// there is none.
	Logs func(w http.ResponseWriter, r *http.Request, s *api.Service, t *api.Task) error
	// NodeVolumes returns nil while this node cannot reach other nodes. The field may be nil.
	NodeVolumes func() NodeVolumes
	// Self describes this host, for the overview of a host that is not a manager. The field may be nil.
	Self func() *api.Node
	// AddressPools are for a cluster that is made without any, cut into subnets of SubnetSize bits.
	AddressPools []netip.Prefix
	SubnetSize   uint32
	// Committed receives each commit that Events reads. It may be nil.
	Committed func(store.Batch)
}
