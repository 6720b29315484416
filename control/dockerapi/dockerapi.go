package dockerapi

import (
	"context"
	"net/http"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
	"shoal/control/store"
	"shoal/internal/wait"
)

// API serves the routes of the cluster.
type API struct {
	// ownEntrance is the argument of MountOwn.
	ownEntrance func() (api.CreatedUser, error)

	cfg Config
	// none is an empty store, for requests that arrive just after the node ceased to be a manager.
	none *store.Store
	hub  overviewHub
	// shown has the replicas that clients have read of autoscaled services.
	shown shownReplicas
}

// New returns the API; cfg must be complete.
func New(cfg Config) *API {
	a := &API{cfg: cfg, none: store.New(), hub: overviewHub{store: cfg.Store, lifecycle: cfg.Lifecycle}}
	var next Proposer = bindingProposer{cfg.Proposer, a.store, machineResponds}
	if _, dry := cfg.Proposer.(forkProposer); !dry { // checkStack judges all of its steps together
		next = guardProposer{next, a}
	}
	a.cfg.Proposer = checkedProposer{next, a.store}
	return a
}

func (a *API) store() *store.Store {
	if s := a.cfg.Store(); s != nil {
		return s
	}
	return a.none
}

// Mount adds the routes of the cluster to a router. The node itself serves /_ping, /info, /version and /events.
func (a *API) Mount(rt *wire.Router) {
	a.mountSwarm(rt)
	a.mountNodes(rt)
	a.mountServices(rt)
	a.mountTasks(rt)
	a.mountNetworks(rt)
	mountFiles[*api.Secret](a, rt,
		routes.SecretList, routes.SecretInspect, routes.SecretCreate, routes.SecretUpdate, routes.SecretRemove)
	mountFiles[*api.Config](a, rt,
		routes.ConfigList, routes.ConfigInspect, routes.ConfigCreate, routes.ConfigUpdate, routes.ConfigRemove)
	rt.Handle(routes.VolumeUpdate, a.onManager(a.updateVolume))
}

// Error texts of a node that cannot answer for the cluster.
const (
	textNoSwarm = `This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect ` +
		`this node to swarm and try again.`
	textWorker = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster " +
		"state. Please run this command on a manager node or promote the current node to a manager."
	textLocked = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm ` +
		`unlock" to unlock it.`
	textStarting = "This node is not a swarm manager. Manager is being prepared or has trouble connecting to " +
		"the cluster."
	textNotPart = "This node is not part of a swarm"
	textPart    = `This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join ` +
		`another one.`
	textOutOfSequence = "rpc error: code = Unknown desc = update out of sequence"
)

// notManager returns the error that explains why the node cannot answer for the cluster, nil if it can.
func notManager(info swarm.Info) error {
	switch {
	case info.LocalNodeState == swarm.LocalNodeStateLocked:
		return api.Errorf(api.Unavailable, textLocked)
	case info.LocalNodeState == swarm.LocalNodeStateInactive, info.LocalNodeState == "":
		return api.Errorf(api.Unavailable, textNoSwarm)
	case info.LocalNodeState == swarm.LocalNodeStateError:
		return api.Errorf(api.Unavailable, "This node cannot participate in its swarm: %s", info.Error)
	case info.LocalNodeState != swarm.LocalNodeStateActive:
		return api.Errorf(api.Unavailable, textStarting)
	case !info.ControlAvailable && info.Error != "": // the managers do not know why they have lost the worker
		return api.Errorf(api.Unavailable, "%s\nThis worker cannot participate in its swarm: %s", textWorker,
			info.Error)
	case !info.ControlAvailable:
		return api.Errorf(api.Unavailable, textWorker)
	}
	return nil
}

// onManager refuses requests unless the node is a manager.
func (a *API) onManager(h wire.Handler) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		if err := notManager(a.cfg.Lifecycle.Info()); err != nil {
			return err
		}
		return h(w, r, vars)
	}
}

// changeTries bounds how often change builds the operations again because the same object was changed first.
const changeTries = 12

// changeBackoff adds up to about 1.5 s over changeTries attempts.
var changeBackoff = wait.Backoff{Min: 2 * time.Millisecond, Max: 250 * time.Millisecond}

// change builds operations from a fresh view and proposes them. If the view was behind (build or Propose returns
// OutOfSequence), it starts over, because planners write to the same objects as users.
func (a *API) change(ctx context.Context, build func(*store.View) ([]api.Op, error)) error {
	var err error
	for try := range changeBackoff.Attempts(ctx) {
		err = a.propose(ctx, build)
		if api.KindOf(err) != api.OutOfSequence {
			return hideOwner(ctx, a.store().View(), err)
		}
		if try == changeTries {
			return errOutOfSequence()
		}
	}
	return err
}

func (a *API) propose(ctx context.Context, build func(*store.View) ([]api.Op, error)) error {
	v := a.store().View()
	ops, err := build(v)
	if err != nil || len(ops) == 0 {
		return err
	}
	if err := store.CheckLimits(v, ops); err != nil {
		return err
	}
	err = a.cfg.Proposer.Propose(ctx, ops)
	if api.KindOf(err) == api.Conflict && addsNodeNetwork(ops) {
		return errOutOfSequence() // another manager has added the same network meanwhile
	}
	return err
}

func errOutOfSequence() error { return api.Errorf(api.OutOfSequence, textOutOfSequence) }

// errStaleSpec returns the error for a write that would fail on any later view too. Its kind keeps change from trying
// again.
func errStaleSpec() error { return api.Errorf(api.Internal, textOutOfSequence) }

// checkVersion refuses a change if the user read the object before its spec last changed, since the new spec would undo
// that change. read may be older than the object itself, because nodes report to it and planners write to it all the
// time. If read is newer than this manager's copy, the error makes change try again: the user may have read the
// object from a manager that is ahead of this one.
func checkVersion(read uint64, object, spec swarm.Version) error {
	switch {
	case read > object.Index:
		return errOutOfSequence()
	case read < spec.Index:
		return errStaleSpec()
	}
	return nil
}
