package standby

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httputil"
	"net/url"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/time/rate"

	"shoal/control/api"
	"shoal/node/peer"
	"shoal/node/volume/treecopy"
)

// pullsMax limits the rounds that a target runs or queues with one source, because each uses up to two connections.
const pullsMax = 3

// round is the target's side of one round. It holds c.busy.
type round struct {
	*Keeper
	node    *Member
	c       *replica
	standby *api.VolumeStandby
	attempt attempt
	// The zero value of sharing applies until all nodes have api.StandbyRoundVersion, and no rollback is possible.
	sharing
	// limit is nil without a rate limit. received is the size of the data after the last pass.
	limit    *rate.Limiter
	received int64
}

// burstBytesMax is how much data a round with a rate limit reads at full speed.
const burstBytesMax = 64 << 10

func (k *Keeper) newRound(m *Member, c *replica, s *api.VolumeStandby, cluster *api.Cluster) *round {
	r := &round{Keeper: k, node: m, c: c, standby: s}
	r.shares = cluster.AgreedVersion().Nodes >= api.StandbyRoundVersion
	if s.Rate > 0 {
		r.limit = rate.NewLimiter(rate.Limit(s.Rate), int(min(s.Rate, burstBytesMax)))
	}
	return r
}

func (r *round) run(ctx context.Context) error {
	c := r.c
	r.countMissing(c)
	switch {
	case c.damage != nil:
		return c.damage
	case c.missing > 0:
		return c.unusable(errors.New("its files were activated by a failover or deleted"))
	case c.Emptied:
		return &roundError{Class: api.StandbySourceReplaced, Message: c.Last.Error}
	}
	release, err := r.pulls.Acquire(ctx, c.From, 1)
	if err != nil {
		return err
	}
	defer release()
	var manifests []string
	newest := c.Generations[c.Newest]
	for i := range c.Volumes {
		if path := c.manifest(c.Newest, i); newest != nil && exists(path) {
			manifests = append(manifests, path)
		}
	}
	offer, turn, err := r.call(ctx, stepOffer, manifests)
	if err != nil {
		return err
	}
	defer turn.Close()
	if offer.Unchanged && newest != nil {
		offer.Usage, offer.Round = newest.Usage, newest.Round
	}
	if err := r.checkShrink(c.size().Allocated, offer.Usage.Allocated); err != nil {
		return err
	}
	if newest != nil {
		if err := r.giveWay(ctx); err != nil {
			return err
		}
		if offer.Unchanged {
			r.compact(ctx)
			return r.commit(c.Newest, offer.contents)
		}
	}
	return r.update(ctx, offer.Usage)
}

// checkShrink applies only if the managers start a new copy after the failure.
func (r *round) checkShrink(before, after int64) error {
	if !r.shares {
		return nil
	}
	return checkShrink(r.standby, before, after)
}

// compact frees the space of the earlier versions of files, once the volumes are idle.
func (r *round) compact(ctx context.Context) {
	if !r.shares || r.c.Generations[1-r.c.Newest] == nil {
		return
	}
	err := r.updateSpare(ctx, r.c, r.sharing, func() error { return nil })
	if err != nil && ctx.Err() == nil && !errors.Is(err, errPinned) {
		// The copy is still current, and the next round with changes reports a lasting cause.
		r.cfg.Logger.Warn("failed to compact a standby copy", "volumes", r.c.Volumes, "error", err)
	}
}

// update stores the changes in the older generation, and makes it the newest. size is the size of the volumes.
func (r *round) update(ctx context.Context, size treecopy.Usage) error {
	if err := r.makeRoom(ctx, size); err != nil {
		return err
	}
	var final contents
	r.expectChanges = true
	err := r.updateSpare(ctx, r.c, r.sharing, func() error {
		err := treecopy.Converge(func() error {
			_, err := r.pull(ctx, stepLive)
			return err
		})
		if err == nil {
			r.attempt.MayHavePaused = true
			final, err = r.pull(ctx, stepFinal)
		}
		return err
	})
	if errors.Is(err, unix.ENOSPC) {
		return errors.Join(err, r.dropSpare(r.c)) // the incomplete generation has filled the disk up to the limit
	}
	if err == nil && r.c.Generations[r.c.Newest] != nil {
		err = r.checkShrink(min(size.Bytes, r.c.size().Allocated), r.received) // files can be deleted during the round
	}
	if err != nil {
		return err
	}
	// The source measures after the pause, so a deletion since then must not count. Earlier releases send no size.
	if final.Usage.Allocated < size.Allocated {
		final.Usage = size
	}
	return r.commit(1-r.c.Newest, final)
}

// commit makes a synced generation the newest.
func (r *round) commit(generation int, g contents) error {
	r.attempt.Ended = time.Now()
	return r.save(r.c, func(s *state) {
		if s.Generations[s.Newest] == nil {
			s.FirstRound = g.Round
		}
		s.CaughtUp = s.CaughtUp && generation == s.Newest
		s.Newest, s.Generations[generation], s.Last = generation, &g, r.attempt
	})
}

// pull applies one pass to all volumes of the older generation.
func (r *round) pull(ctx context.Context, pass step) (contents, error) {
	c, spare := r.c, 1-r.c.Newest
	var manifests []string
	for i := range c.Volumes {
		manifests = append(manifests, c.manifest(spare, i)+unsynced)
	}
	response, body, err := r.call(ctx, pass, manifests)
	if err != nil {
		return contents{}, err
	}
	defer body.Close()
	if response.Unchanged {
		return response.contents, nil
	}
	streams := bufio.NewReader(body) // the chunked readers must share one buffer
	var progress treecopy.Progress
	for i, manifest := range manifests {
		if err := r.receive(httputil.NewChunkedReader(streams), c.tree(spare, i), manifest, &progress); err != nil {
			return contents{}, fmt.Errorf("copy volume %s: %w", c.Volumes[i], err)
		}
	}
	r.received = progress.Checked.Load()
	return response.contents, nil
}

func (r *round) receive(changes io.Reader, tree, manifest string, progress *treecopy.Progress) error {
	previous, err := os.Open(manifest)
	if err != nil {
		return err
	}
	defer previous.Close()
	target := r.target(tree)
	target.Previous = previous
	err = writeManifest(manifest, func(w io.Writer) error { return target.Receive(changes, w, progress) })
	if err == nil {
		_, err = io.Copy(io.Discard, io.LimitReader(changes, 1)) // reads the last, empty chunk
	}
	return err
}

// call sends a request to the source, and the manifests if it lacks them. The caller closes the rest of the response.
func (r *round) call(ctx context.Context, s step, manifests []string) (reply, io.ReadCloser, error) {
	req := request{Step: s, Key: r.c.Key, Abridged: r.shares}
	if newest := r.c.Generations[r.c.Newest]; newest != nil {
		req.Identities, req.Round = newest.Identities, newest.Round
	}
	var files []io.Reader
	var sizes []int64
	for _, path := range manifests {
		f, err := os.Open(path)
		if err != nil {
			return reply{}, nil, err
		}
		defer f.Close() // the source reads all manifests before it replies
		info, err := f.Stat()
		if err == nil && req.Abridged {
			var sum []byte
			sum, err = manifestSum(f)
			req.ManifestSums = append(req.ManifestSums, sum)
		}
		if err != nil {
			return reply{}, nil, err
		}
		files, sizes = append(files, f), append(sizes, info.Size())
	}
	if req.Abridged {
		if response, body, err := r.exchange(ctx, req, nil); !errors.Is(err, errUnknownManifest) {
			return response, body, err
		}
	}
	req.ManifestSizes = sizes
	return r.exchange(ctx, req, files)
}

func (r *round) exchange(ctx context.Context, req request, manifests []io.Reader) (
	response reply, _ io.ReadCloser, _ error,
) {
	var header bytes.Buffer
	if err := writeMessage(&header, req); err != nil {
		return response, nil, err
	}
	sent := time.Now()
	body, err := r.post(ctx, io.MultiReader(&header, io.MultiReader(manifests...)))
	if err != nil {
		return response, nil, err
	}
	rest, err := readMessage(body, &response)
	switch {
	case err != nil:
	case response.UnknownManifests:
		err = errUnknownManifest
	case response.Failure != nil:
		err = response.Failure
	case !response.describes(r.c.Volumes):
		err = errors.New("the source has described other volumes")
	}
	if err != nil {
		return response, nil, errors.Join(err, body.Close())
	}
	// Both times precede the data. The earlier time is a lower bound unless both clocks are ahead.
	if sent.Before(response.Time) {
		response.Time = sent.UTC()
	}
	return response, stream{rest, body.close}, nil
}

func (r *round) post(ctx context.Context, in io.Reader) (_ stream, err error) {
	ctx, watchdog := peer.NewWatchdog(ctx, peer.StallTimeout+r.standby.PauseLimit)
	var out io.ReadCloser
	var limit *rate.Limiter
	if s := r.standby; s.From == r.node.NodeID {
		out = pipe(ctx, func(ctx context.Context, w io.Writer) error { return r.serve(ctx, s, in, w) })
	} else {
		query := url.Values{"id": {s.ID}, "version": {strconv.FormatUint(s.Version.Index, 10)}}
		limit = r.limit
		if out, err = r.node.Post(ctx, s.From, roundPath, query, watchdog.Watch(throttle(ctx, in, limit))); err != nil {
			watchdog.Stop()
			return stream{}, err
		}
	}
	return stream{watchdog.Watch(throttle(ctx, out, limit)), func() {
		watchdog.Stop()
		_ = out.Close() // it was only read
	}}, nil
}
