package standby

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/volume/treecopy"
)

const (
	stateFile = "standby.json"
	// deletedDir contains a generation while it is deleted.
	deletedDir = "deleted"
)

// state is the content of stateFile.
type state struct {
	From    string
	Volumes []string
	Key     treecopy.Key
	// Generations describes the directories 0 and 1. An incomplete generation is nil. Newest is an index.
	Generations [2]*contents
	Newest      int
	// Shared is set if the generations may have files in common. CaughtUp is set if the spare generation was made equal
	// to the newest, and has only received later changes since.
	Shared, CaughtUp bool
	// Emptied is set if a round found that the source had lost its data. Later files are different data.
	Emptied bool
	// FirstRound is the contents.Round of the first generation.
	FirstRound uint64
	Last       attempt
}

// contents describes the source volumes at one moment. The slices are in the order of the volumes.
type contents struct {
	Time       time.Time
	Paused     time.Duration
	Usage      treecopy.Usage
	Labels     []map[string]string
	Identities []identity
	// Round is the number that the source has recorded with the volumes, or 0.
	Round uint64
}

// replica is a standby copy on its target.
type replica struct {
	id, dir string
	// damage is set if stateFile is unreadable. Nothing overwrites such a copy.
	damage error
	// busy is held by the round, handover or deletion that works on the files.
	busy *semaphore.Weighted

	// A change of state or missing requires both busy and Keeper.mu.
	state
	// missing counts the volumes of the newest generation that are gone, usually because of a failover.
	missing int

	// Keeper.mu guards the readers of each generation, the number of waiting handovers, cancelRound and fetch.
	pins        [2]int
	takers      int
	cancelRound context.CancelFunc
	fetch       imageFetch

	// taking rejects new readers during Take.
	taking atomic.Bool
}

func (k *Keeper) newReplica(id string) *replica {
	c := &replica{
		id: id, dir: filepath.Join(k.cfg.Volumes.StandbyDir(), id), busy: semaphore.NewWeighted(1),
		cancelRound: func() {},
	}
	_, _ = rand.Read(c.Key[:]) // it never fails
	return c
}

func (k *Keeper) load(id string) *replica {
	c, saved := k.newReplica(id), state{}
	if err := durable.ReadJSON(filepath.Join(c.dir, stateFile), &saved, saved.check); err == nil {
		c.state = saved
		k.countMissing(c)
	} else if !errors.Is(err, fs.ErrNotExist) || exists(c.root(0)) || exists(c.root(1)) {
		c.damage = c.unusable(err)
		k.cfg.Logger.Error("failed to load a standby copy", "error", c.damage)
	}
	return c
}

func (s *state) check() error {
	valid := len(s.Volumes) > 0 && (s.Newest == 0 || s.Newest == 1)
	for _, g := range s.Generations {
		valid = valid && (g == nil || g.describes(s.Volumes))
	}
	if !valid {
		return errors.New("the generations do not match the volumes")
	}
	return nil
}

func (g *contents) describes(volumes []string) bool {
	return len(g.Labels) == len(volumes) && len(g.Identities) == len(volumes)
}

func (c *replica) unusable(cause error) error {
	return fmt.Errorf("the copy is unusable, so remove it with `netctl volume rm --standby %s`: %w", c.id, cause)
}

// save changes the state, first on the disk and then in memory. The caller holds busy.
func (k *Keeper) save(c *replica, edit func(*state)) error {
	next := c.state
	edit(&next)
	err := errors.Join(c.damage, durable.MkdirAll(c.dir, 0o700))
	if err == nil {
		err = durable.WriteJSON(filepath.Join(c.dir, stateFile), next)
	}
	if err != nil {
		return fmt.Errorf("save the state of the standby copy: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c.state = next
	return nil
}

func (c *replica) root(generation int) string { return filepath.Join(c.dir, strconv.Itoa(generation)) }

func (c *replica) tree(generation, volume int) string {
	return filepath.Join(c.root(generation), c.Volumes[volume], "_data")
}

// manifest returns the path of a file that only exists while it matches the tree on the disk.
func (c *replica) manifest(generation, volume int) string {
	return filepath.Join(c.root(generation), ".manifest-"+strconv.Itoa(volume))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// countMissing updates c.missing. The caller holds busy.
func (k *Keeper) countMissing(c *replica) {
	missing := 0
	for i := range c.Volumes {
		if c.Generations[c.Newest] != nil && !exists(c.tree(c.Newest, i)) {
			missing++
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c.missing = missing
}

// needed reports whether a reader or a failover still requires the files. A finished failover never activates them,
// even if the restore of a disk image has brought them back. The caller holds Keeper.mu.
func (c *replica) needed(assigned agent.Assigned) bool {
	for _, move := range assigned.VolumeMoves {
		pending := move.Failover && move.Phase != api.MoveAborted && !move.Finished
		if pending && move.Standby == c.id && c.missing < len(c.Volumes) {
			return true
		}
	}
	return c.pins != [2]int{}
}

// discard deletes a copy and releases busy. After a crash, the copy is still reported, but never as complete.
func (k *Keeper) discard(ctx context.Context, c *replica) {
	defer k.release(c)
	err := c.removeGeneration(c.Newest)
	if err == nil {
		err = c.removeGeneration(1 - c.Newest)
	}
	if err == nil {
		err = os.RemoveAll(c.dir)
	}
	k.mu.Lock()
	if err == nil {
		delete(k.copies, c.id)
	} else {
		c.Last.Failure, c.Last.Error = api.StandbyFailed, validate.SanitizeMessage("delete the copy: "+err.Error())
	}
	k.mu.Unlock()
	if err != nil {
		k.cfg.Logger.Warn("failed to delete a standby copy, retrying", "volumes", c.Volumes, "error", err)
		_ = wait.Sleep(ctx, time.Minute) // only delays the next attempt
	}
}

// Generation is one version of all volumes of a standby copy.
type Generation struct {
	// Time is a lower bound: the volumes contain every write that was completed before it.
	Time time.Time
	// Key is the key of the checksums in the manifests.
	Key treecopy.Key
	// Volumes is keyed by name.
	Volumes map[string]Volume
	unpin   func()
}

// Volume is one volume of a Generation.
type Volume struct {
	// Dir contains the files. Its parent has the layout of a volume's directory. Manifest is the path of its manifest.
	Dir, Manifest string
	// Twin is the directory that may contain other hard links to the files.
	Twin   string
	Labels map[string]string
}

// Close allows rounds to overwrite the generation. It may be repeated.
func (g *Generation) Close() { g.unpin() }

func (c *replica) generation(index int, of *contents) *Generation {
	g := &Generation{Time: of.Time, Key: c.Key, Volumes: map[string]Volume{}, unpin: func() {}}
	for i, name := range c.Volumes {
		g.Volumes[name] = Volume{c.tree(index, i), c.manifest(index, i), c.tree(1-index, i), of.Labels[i]}
	}
	return g
}

func notFound(id string) error {
	return api.Errorf(api.NotFound, "this node has no complete standby copy %.64s", id)
}

// Open returns the newest complete generation for reading. No round changes it until Close, but Take can rename it.
func (k *Keeper) Open(id string) (*Generation, error) {
	return k.pin(id, func(c *replica, index int) bool { return index == c.Newest })
}

// Reopen is Open for the generation that contains a Volume.Dir. After a restart, readers call it before Run starts.
func (k *Keeper) Reopen(id, dir string) (*Generation, error) {
	return k.pin(id, func(c *replica, index int) bool { return c.root(index) == filepath.Dir(filepath.Dir(dir)) })
}

func (k *Keeper) pin(id string, wanted func(c *replica, index int) bool) (*Generation, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.copies[id]
	for index := range 2 {
		if c == nil || c.taking.Load() || c.missing > 0 || c.Generations[index] == nil || !wanted(c, index) {
			continue
		}
		c.pins[index]++
		g := c.generation(index, c.Generations[index])
		g.unpin = sync.OnceFunc(func() {
			k.mu.Lock()
			defer k.mu.Unlock()
			c.pins[index]--
			k.Wake()
		})
		return g, nil
	}
	return nil, notFound(id)
}

// Take ends a running round, and lets take rename the directories of the newest generation, even if it is open. After
// the first rename, the copy is incomplete, so nothing reads the spare generation, whose files the tasks now change.
// Take can be repeated for the remaining directories.
func (k *Keeper) Take(ctx context.Context, id string, take func(*Generation) error) error {
	return k.interrupt(ctx, id, func(c *replica) error {
		c.taking.Store(true)
		defer c.taking.Store(false)
		if err := k.stopReaders(ctx, c); err != nil {
			return err
		}
		defer k.countMissing(c)
		return take(c.generation(c.Newest, c.Generations[c.Newest]))
	})
}

func (k *Keeper) stopReaders(ctx context.Context, c *replica) error {
	if k.cfg.BeforeTake == nil {
		return nil
	}
	return k.cfg.BeforeTake(ctx, c.id)
}

// TakeSpare ends a running round, and lets take rename the directories of the older generation and open its manifests.
// The trees match the manifests, but need not be consistent. They share no files with the newest generation, which
// remains complete.
func (k *Keeper) TakeSpare(ctx context.Context, id string, take func(*Generation) error) error {
	return k.interrupt(ctx, id, func(c *replica) error {
		if err := k.updateSpare(ctx, c, sharing{}, func() error { return nil }); err != nil {
			return err
		}
		return take(c.generation(1-c.Newest, &contents{Labels: c.Generations[c.Newest].Labels}))
	})
}

// interrupt calls work with exclusive access to a copy that has completed a round.
func (k *Keeper) interrupt(ctx context.Context, id string, work func(*replica) error) error {
	k.mu.Lock()
	c := k.copies[id]
	if c == nil || c.Generations[c.Newest] == nil {
		k.mu.Unlock()
		if c != nil && c.damage != nil {
			return c.damage
		}
		return notFound(id)
	}
	c.takers++
	c.cancelRound()
	k.mu.Unlock()
	err := c.busy.Acquire(ctx, 1)
	k.mu.Lock()
	c.takers--
	k.mu.Unlock()
	if err != nil {
		return err
	}
	defer k.release(c)
	return work(c)
}
