package standby

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httputil"
	"os"
	"slices"
	"strconv"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/ca"
	"shoal/control/dockerapi/wire"
	"shoal/internal/durable"
	"shoal/internal/wait"
	"shoal/node/peer"
	"shoal/node/volume"
	"shoal/node/volume/treecopy"
)

const (
	// Rounds take turns, because each syncs and reads the disk. After turnMax, the next round starts beside a large or
	// stalled round. Pauses never overlap.
	turnKey, pauseKey = "turn", "pause"
	turnMax           = 30 * time.Second
	// assignmentTimeout is how long the source waits to learn of a change that the target already knows.
	assignmentTimeout = 5 * time.Second
	// spoolBytesMax limits a manifest, and the changes that one pause captures from a volume.
	spoolBytesMax = 16 << 30
)

// Mount adds the route for the targets of this node's volumes.
func (k *Keeper) Mount(rt *wire.Router) {
	route := routes.Internal(http.MethodPost, roundPath)
	rt.Handle(route, func(w http.ResponseWriter, r *http.Request, _ map[string]string) error {
		s, err := k.admit(r)
		if err != nil {
			return err
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		connection := peer.Stream{Response: w, Request: r}
		return k.serve(r.Context(), s, connection, connection)
	})
}

// admit returns the copy that a request names. Every node can connect to the source, so admit checks that the managers
// have made the caller the target of that copy.
func (k *Keeper) admit(r *http.Request) (*api.VolumeStandby, error) {
	version, err := strconv.ParseUint(r.URL.Query().Get("version"), 10, 64)
	if err != nil {
		return nil, api.Errorf(api.Invalid, "the version of the standby copy is invalid")
	}
	m := k.member.Load()
	if m == nil {
		return nil, api.Errorf(api.Unavailable, "the node is starting or stopping")
	}
	ctx, cancel := context.WithTimeout(r.Context(), assignmentTimeout)
	defer cancel()
	var s *api.VolumeStandby
	for range (wait.Backoff{Min: 5 * time.Millisecond, Max: 100 * time.Millisecond}).Attempts(ctx) {
		if s = m.Assigned().VolumeStandbys[r.URL.Query().Get("id")]; s != nil && s.Version.Index >= version {
			break
		}
	}
	if caller, known := ca.PeerOf(r.TLS); s == nil || !known || s.To != caller.NodeID || s.From != m.NodeID {
		return nil, api.Errorf(api.Forbidden, "the managers have not assigned this standby copy to the requesting node")
	}
	return s, checkActive(m.Assigned(), s)
}

// sender is the source's side of one step. Between the steps, the source keeps only its manifestCache.
type sender struct {
	*Keeper
	standby *api.VolumeStandby
	request request
	reply   reply
	// The slices are in the order of the volumes.
	sources   []volume.Source
	manifests []*os.File
	captures  []*treecopy.Capture
}

func (k *Keeper) serve(ctx context.Context, standby *api.VolumeStandby, in io.Reader, out io.Writer) error {
	s := &sender{Keeper: k, standby: standby}
	defer s.close()
	err := s.readRequest(in)
	if errors.Is(err, errUnknownManifest) {
		return writeMessage(out, reply{UnknownManifests: true})
	}
	turn, endTurn := context.WithCancel(ctx)
	defer endTurn()
	if err == nil && s.request.Step == stepOffer {
		release, err := k.serving.Acquire(ctx, turnKey, 1)
		if err != nil {
			return err
		}
		context.AfterFunc(turn, release)
		defer time.AfterFunc(turnMax, endTurn).Stop()
	}
	if err == nil {
		err = s.prepare(ctx)
	}
	if err != nil {
		return writeMessage(out, reply{Failure: classify(err, api.StandbyNoSourceSpace)})
	}
	if err := writeMessage(out, s.reply); err != nil || s.reply.Unchanged {
		return err
	}
	if s.request.Step == stepOffer {
		s.close()
		<-turn.Done()
		return nil
	}
	for i := range s.sources {
		w := httputil.NewChunkedWriter(out)
		if s.request.Abridged {
			err = s.sendAbridged(ctx, w, i)
		} else {
			err = s.send(ctx, w, i)
		}
		if err := errors.Join(err, w.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (s *sender) send(ctx context.Context, w io.Writer, i int) error {
	if s.request.Step == stepFinal {
		return s.captures[i].Send(ctx, w)
	}
	return treecopy.Send(ctx, w, s.sources[i].Mountpoint, s.pass(i))
}

// sendAbridged sends a volume, and remembers the manifest that the target has afterwards.
func (s *sender) sendAbridged(ctx context.Context, w io.Writer, i int) error {
	dir := s.cfg.Volumes.StandbyDir()
	next, err := durable.Scratch(dir)
	if err != nil {
		return err
	}
	defer next.Close()
	changes, sum := pipe(ctx, func(ctx context.Context, w io.Writer) error { return s.send(ctx, w, i) }), sha256.New()
	defer changes.Close()
	err = treecopy.Abridge(w, changes, fromStart(s.manifests[i]), io.MultiWriter(treecopy.Guard(next, dir), sum))
	if err != nil {
		return err
	}
	return s.cache.put(cacheKey{s.standby.ID, i, false}, sum.Sum(nil), next)
}

// close releases the temporary files. Their errors no longer matter.
func (s *sender) close() {
	for _, f := range s.manifests {
		_ = f.Close()
	}
	for _, c := range s.captures {
		_ = c.Close()
	}
	s.manifests, s.captures = nil, nil
}

// readRequest stores the manifests on the disk, so that nothing waits for the network later.
func (s *sender) readRequest(in io.Reader) error {
	rest, err := readMessage(in, &s.request)
	if err != nil {
		return err
	}
	sizes, sums := s.request.ManifestSizes, s.request.ManifestSums
	if !s.request.matches(len(s.standby.Volumes)) {
		return errors.New("the request does not match the volumes of the standby copy")
	}
	for _, size := range sizes {
		if err = s.storeManifest(rest, size); err != nil {
			err = fmt.Errorf("store the checksums on the source: %w", err)
			break
		}
	}
	// Before the end of the request, the target can miss the reply, and net/http does not notice a disconnect.
	_, drainErr := io.Copy(io.Discard, io.LimitReader(rest, spoolBytesMax))
	err = errors.Join(err, drainErr)
	for i := 0; i < len(sums) && err == nil; i++ {
		err = s.cacheManifest(i, sums[i])
	}
	return err
}

// matches reports whether a request is valid for a copy of that many volumes.
func (r request) matches(volumes int) bool {
	sizes, sums := len(r.ManifestSizes), len(r.ManifestSums)
	if sizes > 0 && sums > 0 && sizes != sums {
		return false
	}
	manifests := max(sizes, sums)
	return (r.Step == stepLive || r.Step == stepFinal) && manifests == volumes ||
		r.Step == stepOffer && manifests <= volumes
}

// cacheManifest remembers a manifest of the request. If the request contains only checksums, it finds the manifest.
func (s *sender) cacheManifest(i int, sum []byte) error {
	key := cacheKey{s.standby.ID, i, s.request.Step == stepOffer}
	if i == len(s.manifests) {
		f, err := s.cache.open(key, sum)
		if f == nil {
			return cmp.Or(err, errUnknownManifest)
		}
		s.manifests = append(s.manifests, f)
	}
	return s.cache.put(key, sum, s.manifests[i])
}

func (s *sender) storeManifest(in io.Reader, size int64) error {
	if size < 0 || size > spoolBytesMax {
		return fmt.Errorf("the size %d is out of range", size)
	}
	dir := s.cfg.Volumes.StandbyDir()
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := treecopy.CheckSpace(dir, treecopy.Usage{Allocated: size, Files: 1}); err != nil {
		return err
	}
	f, err := durable.Scratch(dir)
	if err == nil {
		s.manifests = append(s.manifests, f)
		_, err = io.CopyN(f, in, size)
	}
	return err
}

func (s *sender) pass(i int) treecopy.Pass {
	return treecopy.Pass{Key: s.request.Key, Manifest: fromStart(s.manifests[i]), Renames: true}
}

// prepare completes the reply.
func (s *sender) prepare(ctx context.Context) (err error) {
	s.reply.Time = time.Now().UTC()
	if err := s.open(ctx); err != nil {
		return err
	}
	if err := s.identify(); err != nil || s.request.Step == stepLive {
		return err
	}
	s.reply.Unchanged = len(s.manifests) == len(s.sources)
	for i := 0; i < len(s.sources) && s.reply.Unchanged; i++ {
		if s.reply.Unchanged, err = treecopy.Unchanged(ctx, s.sources[i].Mountpoint, s.pass(i).Manifest); err != nil {
			return err
		}
	}
	if s.request.Step == stepFinal {
		if !s.reply.Unchanged {
			if err := s.capture(ctx); err != nil {
				return err
			}
		}
		if err := s.numberRound(ctx); err != nil {
			return err
		}
		return s.measure(ctx) // the volumes may have grown since the offer
	}
	if s.reply.Unchanged {
		return nil
	}
	return s.measure(ctx)
}

func (s *sender) measure(ctx context.Context) error {
	for _, source := range s.sources {
		size, err := treecopy.Measure(ctx, source.Mountpoint)
		if err != nil {
			return fmt.Errorf("measure volume %s: %w", source.Name, err)
		}
		s.reply.Usage.Bytes += size.Bytes
		s.reply.Usage.Allocated += size.Allocated
		s.reply.Usage.Files += size.Files
	}
	return nil
}

// numberRound records the round with the volumes after their data was read, and before the target can store that data.
// An image of the source's disk that lacks any of the data therefore has a lower number than the copy.
//
// An image from between the read and this call has the lower number too, although it can contain later writes. Nothing
// slow may therefore precede this call. It is not part of the pause, because it waits for the disk.
func (s *sender) numberRound(ctx context.Context) error {
	if !s.request.Abridged {
		return nil // after a rollback, the earlier release would not keep the number
	}
	m := s.member.Load()
	if m == nil {
		return errors.New("the node is stopping")
	}
	s.reply.Round = s.request.Round + 1
	for _, name := range s.standby.Volumes {
		if _, outdated := m.OutdatedVolumes()[name]; outdated { // a new number could hide that from the managers
			return fmt.Errorf("volume %s is older than another standby copy", name)
		}
		s.reply.Round = max(s.reply.Round, s.cfg.Volumes.StandbyRound(name)+1)
	}
	for _, name := range s.standby.Volumes {
		if err := s.cfg.Volumes.RecordStandbyRound(ctx, name, s.reply.Round); err != nil {
			return err
		}
	}
	return nil
}

func (s *sender) open(ctx context.Context) error {
	s.sources, s.reply.Labels = nil, nil
	for _, name := range s.standby.Volumes {
		source, err := s.cfg.Volumes.OpenSettled(ctx, name)
		if len(s.request.Identities) > 0 && (api.KindOf(err) == api.NotFound || errors.Is(err, fs.ErrNotExist)) {
			return replaced(name, "was removed")
		}
		if err != nil {
			return err
		}
		s.sources, s.reply.Labels = append(s.sources, source), append(s.reply.Labels, source.Labels)
	}
	return nil
}

func (s *sender) identify() (err error) {
	s.reply.Identities = make([]identity, len(s.sources))
	copy(s.reply.Identities, s.request.Identities)
	for i, source := range s.sources {
		isOlder := s.cfg.Volumes.StandbyRound(source.Name) < s.request.Round
		if s.reply.Identities[i], err = identify(source.Volume, s.reply.Identities[i], s.standby, isOlder); err != nil {
			return err
		}
	}
	return nil
}

// capture stores the last changes of all volumes in one pause of all their containers.
func (s *sender) capture(ctx context.Context) error {
	if s.cfg.Freezer == nil {
		return errors.New("the source cannot pause containers")
	}
	release, err := s.serving.Acquire(ctx, pauseKey, 1)
	if err != nil {
		return err
	}
	defer release()
	for i, source := range s.sources {
		c, err := treecopy.NewCapture(ctx, source.Mountpoint, s.cfg.Volumes.StandbyDir(), spoolBytesMax, s.pass(i))
		if err != nil {
			return fmt.Errorf("prepare the pause for volume %s: %w", source.Name, err)
		}
		s.captures = append(s.captures, c)
	}
	if err := s.open(ctx); err != nil { // containers may have started meanwhile
		return err
	}
	var containers []string
	for _, source := range s.sources {
		containers = append(containers, source.Containers...)
	}
	slices.Sort(containers)
	s.reply.Paused, err = s.cfg.Freezer.While(ctx, slices.Compact(containers), s.standby.PauseLimit, s.whileFrozen)
	return err
}

func (s *sender) whileFrozen(ctx context.Context) error {
	for i, c := range s.captures {
		if err := c.Take(ctx); err != nil {
			return fmt.Errorf("capture the changes of volume %s: %w", s.sources[i].Name, err)
		}
	}
	for _, source := range s.sources {
		if !source.Unused() {
			return fmt.Errorf("a container of volume %s started, stopped or received files during the pause",
				source.Name)
		}
	}
	return s.identify()
}
