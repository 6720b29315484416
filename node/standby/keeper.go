// Package standby keeps crash-consistent copies of local volumes. The target of a copy pulls the changes from the
// source in rounds, and stores two generations. A round only writes to the older generation, the spare. The generations
// share their unchanged files through hard links, and a shared file is replaced instead of changed. A large file
// that keeps changing stays separate, and is updated locally from the newer generation. Sharing starts only when no
// rollback to protocol version 6 is possible, because that version changes a generation in place.
//
// A round has these steps:
//
//  1. If no file has changed, only the copy's time advances. This requires ext4, XFS or Btrfs on the source.
//  2. The target fetches the changed blocks while the containers run. An interrupted transfer continues in the next
//     round.
//  3. The source pauses the containers, and saves the last changes on its own disk. It sends them after the pause, so
//     the pause never waits for the network.
//  4. The target syncs its disk, and then makes the spare the newest generation.
//
// After shoald restarts on the source, the next round reads the whole volume before the pause.
//
// The disk can still complete asynchronous direct writes during the pause, such as those of MySQL and MariaDB. A copy
// can therefore contain a part of such a write, as after a power failure.
//
// The package never selects a target or activates a copy. It deletes a copy only when the managers request that, or
// when the disk is full and the source has just proved that it has the data.
package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/control/api"
	"shoal/control/api/validate"
	"shoal/internal/wait"
	"shoal/node/agent"
	"shoal/node/volume"
	"shoal/node/volume/treecopy"
)

// Freezer pauses containers. *freezer.Freezer implements it.
type Freezer interface {
	While(ctx context.Context, containerIDs []string, limit time.Duration, work func(context.Context) error) (
		paused time.Duration, err error)
}

// Config configures a Keeper.
type Config struct {
	Volumes *volume.Store
	// Freezer is nil on a simulated node.
	Freezer Freezer
	// DiskLimit is the percentage at which the node reports a nearly full disk, or 0.
	DiskLimit int
	// BeforeTake stops the readers of a copy that is about to be activated or deleted. It may be nil.
	BeforeTake func(ctx context.Context, id string) error
	// RequestReport sends the result of Reports to the leader soon.
	RequestReport func()
	Logger        *slog.Logger
}

// Member is the node's access to its swarm.
type Member struct {
	NodeID string
	// Assigned returns what the managers have sent to this node.
	Assigned func() agent.Assigned
	// OutdatedVolumes returns the node's volumes that are older than any of their copies.
	OutdatedVolumes func() map[string]uint64
	// Post sends a request to another node.
	Post func(ctx context.Context, nodeID, path string, query url.Values, body io.Reader) (io.ReadCloser, error)
	// FetchImage makes an image available on this node.
	FetchImage func(ctx context.Context, image, auth string) error
}

// Keeper stores a node's standby copies, and serves the rounds of the node's own volumes. It is safe for concurrent
// use.
type Keeper struct {
	cfg Config
	// member is nil unless Run is running.
	member  atomic.Pointer[Member]
	changed chan struct{}
	// pulls limits the rounds that this node requests from each source. serving has the keys turnKey and pauseKey.
	pulls, serving *wait.Semaphores[string]
	cache          manifestCache
	givingWay      sync.Mutex

	mu     sync.Mutex
	copies map[string]*replica
}

// New returns a Keeper with the copies of an earlier run.
func New(cfg Config) (*Keeper, error) {
	k := &Keeper{
		cfg: cfg, changed: make(chan struct{}, 1), copies: map[string]*replica{},
		pulls: wait.NewSemaphores[string](pullsMax), serving: wait.NewSemaphores[string](1),
		cache: manifestCache{entries: map[cacheKey]cachedManifest{}},
	}
	entries, err := os.ReadDir(cfg.Volumes.StandbyDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the standby copies: %w", err)
	}
	for _, e := range entries {
		if e.IsDir() {
			k.copies[e.Name()] = k.load(e.Name())
		}
	}
	return k, nil
}

// Wake tells Run that the assignments may have changed.
func (k *Keeper) Wake() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}

// Run performs the assigned rounds until ctx ends. The copies remain on the disk afterwards.
func (k *Keeper) Run(ctx context.Context, m Member) {
	k.member.Store(&m)
	defer k.member.Store(nil)
	defer k.cache.retain(func(string) bool { return false })
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		select {
		case <-time.After(k.reconcile(ctx, &m, &running)):
		case <-k.changed:
		case <-ctx.Done():
		}
	}
}

// reconcile starts and cancels work, and returns the time until the next round is due.
func (k *Keeper) reconcile(ctx context.Context, m *Member, running *sync.WaitGroup) time.Duration {
	assigned, sleep := m.Assigned(), wait.ClockCheck
	k.cache.retain(func(id string) bool {
		s := assigned.VolumeStandbys[id]
		return s != nil && s.Stopped == "" && !s.Discard
	})
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, s := range assigned.VolumeStandbys {
		if k.copies[id] == nil && s.To == m.NodeID && !s.Discard {
			k.copies[id] = k.newReplica(id)
			running.Go(k.cfg.RequestReport)
		}
		if c := k.copies[id]; c != nil && c.From == "" {
			c.From, c.Volumes = s.From, s.Volumes
		}
	}
	if len(k.copies) == 0 {
		return sleep
	}
	d, err := k.readDisk()
	if err == nil { // the directory does not exist before the first round, and a round reports other errors
		sleep = d.nextCheck()
	}
	for id, c := range k.copies {
		if d.exceededBy(c.size(), treecopy.Usage{}) && c.canDropSpare() && c.busy.TryAcquire(1) {
			running.Go(func() { k.freeSpare(ctx, c) })
		}
		s := assigned.VolumeStandbys[id]
		if s == nil || s.To != m.NodeID || checkActive(assigned, s) != nil {
			c.cancelRound()
			if s != nil && s.Discard && !c.needed(assigned) && c.busy.TryAcquire(1) {
				c.missing = len(c.Volumes)
				running.Go(func() { k.discard(ctx, c) })
			}
			continue
		}
		if c.fetch.isDue(s) {
			c.fetch.images, c.fetch.requested, c.fetch.running = s.Images, s.Requested, true
			running.Go(func() { k.fetchImages(ctx, m, c, s.Images) })
		}
		delay := c.Last.delay(time.Now(), s)
		if d.isFullWith(c.size()) { // only a round can prove that the copy is dispensable
			delay = min(delay, time.Until(c.Last.Ended.Add(fullRetry)))
		}
		if delay > 0 {
			sleep = min(sleep, delay)
		} else if c.takers == 0 && c.busy.TryAcquire(1) {
			roundCtx, cancel := context.WithCancel(ctx)
			c.cancelRound = cancel
			running.Go(func() {
				defer k.release(c)
				defer cancel()
				k.runRound(roundCtx, k.newRound(m, c, s, assigned.Cluster))
			})
		}
	}
	return sleep
}

// release ends the exclusive work on a copy.
func (k *Keeper) release(c *replica) {
	c.busy.Release(1)
	k.Wake()
	k.cfg.RequestReport()
}

// checkActive returns the reason why no round may run.
func checkActive(assigned agent.Assigned, s *api.VolumeStandby) error {
	if s.Stopped != "" || s.Discard {
		return api.Errorf(api.Conflict, "the standby copy is no longer updated")
	}
	for _, move := range assigned.VolumeMoves {
		for _, name := range s.Volumes {
			if move.Standby == s.ID && move.Phase != api.MoveAborted || move.Locks(s.From, name) ||
				move.Undecided() && move.From == s.From && slices.Contains(move.Volumes, name) {
				return api.Errorf(api.Conflict, "volume %s is being moved", name)
			}
		}
	}
	return nil
}

// attempt is the last round that has ended.
type attempt struct {
	Started, Ended time.Time
	Requested      uint64
	// Failures counts the consecutive failed rounds. MayHavePaused is set if the round requested the final pass.
	Failures      int
	MayHavePaused bool
	Failure       api.StandbyFailure
	Error         string
	// unreachable is set if the source could not be reached. It is not stored.
	unreachable bool
}

// The delay after a failure starts at retryMin, and grows up to the interval. retryMax applies to cheap failures,
// which have paused no task and filled no disk. retryUnreachable is shorter, because such an attempt costs almost
// nothing, and the copy is overdue when its source returns.
const (
	retryMin = 2 * time.Second
	retryMax = 5 * time.Minute

	retryUnreachable = 30 * time.Second
)

// initTime is how long a task can initialize a new volume before the first round. A copy of the temporary files of that
// phase would make their deletion look like a loss of data.
const initTime = 30 * time.Second

// volumeAge returns the age of the youngest volume at a time. It is an absolute value, so that a source whose clock is
// far ahead does not postpone the rounds.
func volumeAge(s *api.VolumeStandby, at time.Time) time.Duration {
	var youngest int64
	for _, origin := range s.Origins {
		youngest = max(youngest, origin.Created)
	}
	return at.Sub(time.Unix(youngest, 0)).Abs()
}

// delay returns the time until the next round. A new volume fills quickly, so it is copied whenever its age has
// doubled, until a round is requested. After a round has reached the pause limit, the delay grows from one to four
// intervals.
func (a attempt) delay(now time.Time, s *api.VolumeStandby) time.Duration {
	now = now.Round(0) // the managers measure a copy's age on the wall clock, which also advances during a suspend
	switch {
	case a.Requested != s.Requested, a.Started.After(now), a.Ended.After(now): // the clock can be set back
		return 0
	case s.Requested == 0 && volumeAge(s, now) < initTime:
		return initTime - volumeAge(s, now)
	case s.Requested == 0 && a.Failures <= 0:
		return a.Started.Add(min(s.Interval, volumeAge(s, a.Started))).Sub(now)
	case a.Failures <= 0:
		return a.Started.Add(s.Interval).Sub(now)
	case a.Failure == api.StandbyPauseExceeded:
		return a.Ended.Add(s.Interval << min(a.Failures-1, 2)).Sub(now)
	}
	backoff := min(retryMin<<(2*min(a.Failures-1, 10)), max(s.Interval, 4*retryMin))
	if !a.MayHavePaused && a.Failure != api.StandbyNoSpace {
		backoff = min(backoff, retryMax)
	}
	if !a.MayHavePaused && a.unreachable {
		backoff = min(backoff, retryUnreachable)
	}
	return a.Ended.Add(backoff).Sub(now)
}

// runRound runs a round and records its result.
func (k *Keeper) runRound(ctx context.Context, r *round) {
	c := r.c
	r.attempt = attempt{Started: time.Now(), Requested: r.standby.Requested}
	err := r.run(ctx)
	if err == nil || ctx.Err() != nil {
		return
	}
	failed, last := classify(err, api.StandbyNoSpace), r.attempt
	last.Ended, last.Failures = time.Now(), c.Last.Failures+1
	last.Failure, last.Error = failed.Class, validate.SanitizeMessage(failed.Message)
	last.unreachable = api.KindOf(err) == api.Unavailable
	if last.Error != c.Last.Error {
		k.cfg.Logger.Warn("failed to update a standby copy", "volumes", c.Volumes, "error", err)
	}
	k.mu.Lock()
	c.Last, c.Emptied = last, c.Emptied || failed.Emptied // also reported if the disk is full
	k.mu.Unlock()
	if err := k.save(c, func(*state) {}); err != nil && c.damage == nil {
		k.cfg.Logger.Warn("failed to record a failed round", "volumes", c.Volumes, "error", err)
	}
}

// Reports describes the node's copies, sorted by ID. k may be nil.
func (k *Keeper) Reports() (reports []api.StandbyReport) {
	if k == nil {
		return nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(k.copies)) {
		c := k.copies[id]
		r := api.StandbyReport{
			ID: id, Volumes: c.Volumes, From: c.From,
			Requested: c.Last.Requested, Failure: c.Last.Failure, Error: c.Last.Error,
			FetchingImages: c.fetch.running, ImageError: c.fetch.failure,
		}
		if g := c.Generations[c.Newest]; g != nil && c.missing == 0 {
			r.Time, r.Paused, r.Size = g.Time, g.Paused, g.Usage.Allocated
			r.Round, r.FirstRound = g.Round, c.FirstRound
		}
		if c.damage != nil || c.missing > 0 && c.missing < len(c.Volumes) {
			cause := cmp.Or(c.damage, c.unusable(errors.New("some of its volumes are missing")))
			r.Failure, r.Error = api.StandbyDamaged, validate.SanitizeMessage(cause.Error())
		}
		if c.From != "" {
			reports = append(reports, r)
		}
	}
	return reports
}
