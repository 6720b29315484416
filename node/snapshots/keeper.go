package snapshots

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/store"
	"shoal/internal/durable"
)

const (
	minInterval = time.Minute
	maxInterval = 12 * time.Hour
	// Each reason is counted separately, so that frequent snapshots do not displace the others.
	keepScheduled   = 6
	keepUpgrades    = 2
	keepRevocations = 1
	// clusterPrefix is the number of characters of the cluster's ID in a name.
	clusterPrefix = 8
	// firstVersion is the protocol version that introduced automatic snapshots.
	firstVersion = 5
)

// Keeper saves, seals and removes the snapshots of one cluster.
type Keeper struct {
	dir, cluster string

	// writing is held while files change, and protects the fields below.
	writing sync.Mutex
	key     []byte
	// oldKeys are the replaced unlock keys, until resealed is set.
	oldKeys  [][]byte
	resealed bool
	// upgrade is waiting to be saved.
	upgrade *store.Upgrade
	// saved describes the newest snapshot. It is nil until that snapshot was read or written.
	saved grants
}

// NewKeeper returns a Keeper. unlockKey is the key that locks the node's disk, or nil.
func NewKeeper(dir, clusterID string, unlockKey []byte) *Keeper {
	return &Keeper{dir: dir, cluster: clusterID[:min(len(clusterID), clusterPrefix)], key: unlockKey}
}

// SetKey seals all snapshots with the unlock key or, if it is empty, decrypts them. Users discard a replaced key, or
// replace it because it has leaked, so no snapshot should depend on it. After an error, Sync tries again.
func (k *Keeper) SetKey(key []byte) error {
	k.writing.Lock()
	defer k.writing.Unlock()
	if bytes.Equal(key, k.key) {
		return nil
	}
	k.oldKeys, k.key, k.resealed = append(k.oldKeys, k.key), key, false
	return k.reseal()
}

// Sync saves the snapshots that are due, and then removes the oldest snapshots. The store must have caught up with the
// cluster. The text of the error stays the same while its cause lasts.
func (k *Keeper) Sync(now time.Time, s *store.Store) error {
	k.writing.Lock()
	defer k.writing.Unlock()
	if upgrade := s.TakeUpgrade(); upgrade != nil {
		k.upgrade = upgrade
	}
	view := s.View()
	if view.Cluster() == nil || !bytes.Equal(view.Cluster().UnlockKey, k.key) {
		return nil // wait for SetKey, because the state contains the new unlock key
	}
	resealErr := k.reseal() // a file that cannot be sealed must not prevent new snapshots
	if err := k.saveDue(now, view); err != nil {
		return k.failure("save a snapshot", err)
	}
	if err := k.prune(keepScheduled, keepUpgrades, keepRevocations); err != nil {
		return k.failure("remove old snapshots", err)
	}
	if resealErr != nil {
		return k.failure("apply the autolock setting to the snapshots", resealErr)
	}
	return nil
}

// saveDue saves nothing while the manager can return to a release without automatic snapshots. That release would leave
// the cluster's keys in the files after autolock is turned on, the unlock key is replaced, or the manager is demoted.
func (k *Keeper) saveDue(now time.Time, view *store.View) error {
	if view.Cluster().AgreedVersion().Managers < firstVersion {
		return nil
	}
	return errors.Join(k.saveUpgrade(), k.saveScheduled(now, view), k.saveRevocation(now, view))
}

// failure omits the file's name, which differs in each attempt. Each new text would cause a write to the Raft log.
func (k *Keeper) failure(operation string, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	return fmt.Errorf("failed to %s in %s: %w", operation, k.dir, err)
}

// RemoveAll removes the cluster's snapshots.
func (k *Keeper) RemoveAll() error {
	k.writing.Lock()
	defer k.writing.Unlock()
	k.key, k.oldKeys, k.upgrade, k.saved = nil, nil, nil, nil
	return k.prune(0, 0, 0)
}

// scan returns the cluster's snapshots, newest first. It removes the partial files that a crash has left.
func (k *Keeper) scan() (list []Snapshot, _ error) {
	entries, err := readDir(k.dir)
	for _, entry := range entries {
		name, partial := strings.CutSuffix(entry.Name(), durable.TempSuffix)
		s, ok := parseName(k.dir, name)
		if ok && partial {
			err = errors.Join(err, os.Remove(s.Path+durable.TempSuffix))
		} else if ok && s.Cluster == k.cluster {
			list = append(list, s)
		}
	}
	slices.SortFunc(list, newestFirst)
	return list, err
}

// due reports whether it is time for a scheduled snapshot. The first snapshot of a cluster is almost empty, so the
// interval starts short and grows with the cluster's age.
func due(now, clusterCreated time.Time, list []Snapshot) bool {
	i := slices.IndexFunc(list, func(s Snapshot) bool { return s.Reason == scheduled })
	if i < 0 {
		return true
	}
	last := list[i].Created
	interval := min(max(last.Sub(clusterCreated).Abs(), minInterval), maxInterval)
	return !now.Before(api.Deadline(now, last, interval))
}

func (k *Keeper) saveScheduled(now time.Time, view *store.View) error {
	list, err := k.scan()
	if err != nil || !due(now, view.Cluster().CreatedAt, list) {
		return err
	}
	return k.save(list, now, scheduled, view)
}

func (k *Keeper) saveUpgrade() error {
	if k.upgrade == nil {
		return nil
	}
	reason := fmt.Sprintf("protocol%d", k.upgrade.Before.Cluster().AgreedVersion().Managers)
	same := func(s Snapshot) bool { return s.Reason == reason && s.Created.Unix() == k.upgrade.At.Unix() }
	list, err := k.scan()
	if err == nil && !slices.ContainsFunc(list, same) {
		err = k.save(list, k.upgrade.At, reason, k.upgrade.Before)
	}
	if err == nil {
		k.upgrade = nil
	}
	return err
}

func (k *Keeper) save(existing []Snapshot, created time.Time, reason string, view *store.View) error {
	sequence := 1
	if len(existing) > 0 {
		sequence += existing[0].sequence
	}
	if err := durable.MkdirAll(k.dir, 0o700); err != nil {
		return err
	}
	var content bytes.Buffer
	if err := backup.Write(&content, view); err != nil {
		return err
	}
	err := k.write(filepath.Join(k.dir, fileName(k.cluster, sequence, created, reason)), content.Bytes())
	if err == nil {
		k.saved = grantsOf(view)
	}
	return err
}

func (k *Keeper) write(path string, plain []byte) error {
	content, err := sealWith(plain, k.key)
	if err != nil {
		return err
	}
	return durable.WritePlain(path, content, 0o600)
}

func (k *Keeper) prune(scheduledLeft, upgradesLeft, revocationsLeft int) error {
	list, err := k.scan()
	for _, s := range list {
		switch {
		case s.Reason == scheduled && scheduledLeft > 0:
			scheduledLeft--
		case s.Reason == revocation && revocationsLeft > 0:
			revocationsLeft--
		case s.Reason != scheduled && s.Reason != revocation && upgradesLeft > 0:
			upgradesLeft--
		default:
			err = errors.Join(err, os.Remove(s.Path))
		}
	}
	return err
}

func (k *Keeper) reseal() error {
	if k.resealed {
		return nil
	}
	list, err := k.scan()
	for _, s := range list {
		err = errors.Join(err, k.resealFile(s.Path))
	}
	if err == nil {
		k.oldKeys, k.resealed = nil, true
	}
	return err
}

func (k *Keeper) resealFile(path string) error {
	content, err := os.ReadFile(path)
	if err != nil || !isSealed(content) && len(k.key) == 0 {
		return err
	}
	plain, ok := openWith(content, k.oldKeys)
	if !ok {
		return nil // the file already uses the current key, or a key that only the user can still have
	}
	return k.write(path, plain)
}
