package daemon

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/dockerapi/wire"
	"shoal/control/orchestrate/rotation"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/internal/xeddsa"
	"shoal/node/plan"
	"shoal/overlay/wireguard"
)

// tunnels has the node's keys for encrypted networks, one pair for each valid epoch. The private keys are in the
// node's kernel and in one file that only root can read. Managers and other nodes get the public keys.
type tunnels struct {
	path    string
	missing error // why the kernel cannot encrypt

	following sync.Mutex    // held while the keys are changed
	epochs    api.KeyEpochs // the last argument of follow
	failed    chan struct{} // signals to retry that the keys do not match epochs

	mu  sync.Mutex
	own []plan.KeyPair // the oldest epoch first; only matchEpochs changes it
}

// storedKey is one key pair on disk.
type storedKey struct {
	Epoch   uint64
	Private []byte
}

// loadTunnels loads the keys of an earlier run. After an error there are none, and follow creates new ones, whose
// public halves reach the other nodes like any others.
func loadTunnels(path string, missing error) (*tunnels, error) {
	t := &tunnels{path: path, missing: missing, failed: make(chan struct{}, 1)}
	var stored []storedKey
	var found []plan.KeyPair
	err := durable.ReadJSON(path, &stored, func() error {
		for _, s := range stored {
			own, err := pair(s.Epoch, s.Private)
			if err != nil {
				return err
			}
			found = append(found, own)
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return t, fmt.Errorf("read the WireGuard keys: %w", err)
	}
	t.own = found
	return t, nil
}

func pair(epoch uint64, raw []byte) (plan.KeyPair, error) {
	private, err := wireguard.PrivateOf(raw)
	if err != nil {
		return plan.KeyPair{}, err
	}
	public, err := private.Public()
	return plan.KeyPair{Epoch: epoch, Public: public, Private: private}, err
}

// follow creates and drops keys to match the valid epochs. changed is true if it did either. It writes new keys to
// disk before it publishes them.
func (t *tunnels) follow(e api.KeyEpochs) (changed bool, err error) {
	t.following.Lock()
	defer t.following.Unlock()
	t.epochs = e
	changed, err = t.matchEpochs()
	if err != nil && len(t.failed) == 0 {
		t.failed <- struct{}{}
	}
	return changed, err
}

// retry repeats the work of a failed follow, and calls changed when it succeeds. An idle cluster sends no assignment
// that would repeat it. retry returns when ctx ends.
func (t *tunnels) retry(ctx context.Context, changed func(), log *slog.Logger) {
	wait.Saver{
		Changed: func() <-chan struct{} { return t.failed },
		Save: func() (time.Duration, error) {
			t.following.Lock()
			done, err := t.matchEpochs()
			t.following.Unlock()
			if done {
				changed()
			}
			return 0, err
		},
		Failed: func(err error) { log.Error("failed to retry the update of the WireGuard keys", "error", err) },
	}.Run(ctx)
}

// matchEpochs does the work of follow. The caller holds t.following.
func (t *tunnels) matchEpochs() (changed bool, err error) {
	e := t.epochs
	if t.missing != nil || e.Current == 0 || e.Current-e.Oldest > 1 {
		return false, nil
	}
	var own []plan.KeyPair
	for epoch := e.Oldest; epoch <= e.Current; epoch++ {
		at := slices.IndexFunc(t.own, func(k plan.KeyPair) bool { return k.Epoch == epoch })
		if at >= 0 {
			own = append(own, t.own[at])
			continue
		}
		private, err := wireguard.NewPrivate(rand.Reader)
		if err != nil {
			return false, err
		}
		fresh, err := pair(epoch, private.Reveal())
		if err != nil {
			return false, err
		}
		own = append(own, fresh)
	}
	if slices.Equal(own, t.own) {
		return false, nil
	}
	if err := t.save(own); err != nil {
		return false, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.own = own
	return true, nil
}

// save replaces the file atomically.
func (t *tunnels) save(own []plan.KeyPair) error {
	var stored []storedKey
	for _, k := range own {
		stored = append(stored, storedKey{k.Epoch, k.Private.Reveal()})
	}
	if err := durable.WriteJSON(t.path, stored); err != nil {
		return fmt.Errorf("save the WireGuard keys: %w", err)
	}
	return nil
}

// plan returns the keys for plan.Input.
func (t *tunnels) plan() plan.Tunnels {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.missing != nil {
		return plan.Tunnels{Unavailable: t.missing.Error()}
	}
	return plan.Tunnels{Keys: t.own}
}

// report returns the public keys for the managers, with proofs that this node has the private keys.
func (t *tunnels) report(nodeID string, settled uint64) api.Tunnel {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := api.Tunnel{SendingEpoch: settled}
	for _, k := range t.own {
		told := api.TunnelKey{Epoch: k.Epoch, Public: slices.Clone(k.Public[:])}
		// Sign never fails for a key of 32 bytes
		if proof, err := xeddsa.Sign(k.Private.Reveal(), api.TunnelProofMessage(nodeID, k.Epoch)); err == nil {
			told.Proof = proof
		}
		out.Keys = append(out.Keys, told)
	}
	return out
}

// rotate starts a new epoch of keys. It fails while the last change is still under way.
func (d *Daemon) rotate(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
	st := d.store()
	if st == nil {
		return api.Errorf(api.Unavailable, "This node is not a swarm manager. Rotate the keys on a manager.")
	}
	view := st.View()
	cluster := view.Cluster()
	if cluster == nil || cluster.TunnelKeys.Current == 0 {
		return api.Errorf(api.Unavailable, "the leader has not initialized the encryption keys yet: try again shortly")
	}
	e := cluster.TunnelKeys
	if e.Rotating() {
		text := "the rotation to key epoch %d is still in progress"
		if waiting := rotation.PendingTunnelKeys(cluster, view.Nodes()); len(waiting) > 0 {
			text += ": " + strings.Join(waiting, ", ") + " must still switch to the new keys"
		}
		return api.Errorf(api.Conflict, text, e.Current)
	}
	next := cluster.Copy()
	next.TunnelKeys = rotation.NextEpoch(e, time.Now().UTC())
	ops := []api.Op{api.Update(next)}
	if err := access.Audit(r.Context(), ops, d.cluster.Propose(r.Context(), ops)); err != nil {
		return err
	}
	return wire.WriteJSON(w, http.StatusOK, struct{ Epoch uint64 }{next.TunnelKeys.Current})
}
