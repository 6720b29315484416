package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/buildkit/client"
	"github.com/sirupsen/logrus"
)

const (
	// maxCache bounds the build cache, in bytes. On a disk of less than ten times that, a tenth of the disk does.
	maxCache = 20e9
	// maxSources bounds the copies of contexts, and cache mounts, that have not been used for two days, in bytes.
	maxSources = 512e6
)

// cacheLimits returns the rules by which the cache is trimmed, for a disk of a size in bytes. Each removes what was
// used longest ago first. Layers that are part of an image do not count: removing their records would free nothing.
func cacheLimits(disk int64) []client.PruneInfo {
	limit := min(maxCache, disk/10)
	return []client.PruneInfo{
		{
			Filter:       []string{"type==source.local", "type==exec.cachemount", "type==source.git.checkout"},
			KeepDuration: 48 * time.Hour, MaxUsedSpace: min(maxSources, limit),
		},
		{KeepDuration: 60 * 24 * time.Hour},
		{MaxUsedSpace: limit, MinFreeSpace: disk / 10, ReservedSpace: limit / 10},
		{All: true, MaxUsedSpace: limit},
	}
}

// trimLoop trims the cache after builds. BuildKit does so itself only a minute later, when this program has ended.
func (e *engine) trimLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.grown:
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Second): // a build releases its layers just after it has answered
		}
		for _, rule := range e.worker.GCPolicy() {
			if _, err := e.prune(ctx, rule); err != nil && ctx.Err() == nil {
				logrus.Errorf("failed to trim the build cache: %v", err)
			}
		}
	}
}

// pruneReport is the answer of /build/prune.
type pruneReport struct {
	CachesDeleted  []string
	SpaceReclaimed int64
}

func (e *engine) prune(ctx context.Context, rule client.PruneInfo) (report pruneReport, err error) {
	options := []client.PruneOption{
		client.WithFilter(rule.Filter),
		client.WithKeepOpt(rule.KeepDuration, rule.ReservedSpace, rule.MaxUsedSpace, rule.MinFreeSpace),
	}
	if rule.All {
		options = append(options, client.PruneAll)
	}
	gone := make(chan client.UsageInfo)
	go func() {
		defer close(gone)
		err = e.client.Prune(ctx, gone, options...)
	}()
	for record := range gone {
		report.CachesDeleted = append(report.CachesDeleted, record.ID)
		report.SpaceReclaimed += record.Size
	}
	return report, err
}

// servePrune serves docker system prune, and docker builder prune of clients without buildx.
func (e *engine) servePrune(w http.ResponseWriter, r *http.Request) {
	rule, err := pruneRule(r.URL.Query(), time.Now())
	if err != nil {
		fail(w, http.StatusBadRequest, err)
		return
	}
	var report pruneReport
	if rule != nil {
		if report, err = e.prune(r.Context(), *rule); err != nil {
			fail(w, http.StatusInternalServerError, err)
			return
		}
	}
	answer(w, http.StatusOK, report)
}

// pruneRule reads the query of /build/prune. It returns nil if no record can match.
func pruneRule(q url.Values, now time.Time) (*client.PruneInfo, error) {
	rule := &client.PruneInfo{All: truth(q.Get("all"))}
	for _, size := range []struct {
		name string
		to   *int64
	}{
		{"keep-storage", &rule.ReservedSpace}, {"reserved-space", &rule.ReservedSpace},
		{"max-used-space", &rule.MaxUsedSpace}, {"min-free-space", &rule.MinFreeSpace},
	} {
		n, err := strconv.ParseInt(cmp.Or(q.Get(size.name), "0"), 10, 64)
		if err != nil || n < 0 {
			return nil, fmt.Errorf("invalid value %s=%s: use a number of bytes", size.name, q.Get(size.name))
		}
		*size.to = max(*size.to, n)
	}
	filters, err := parseFilters(q.Get("filters"))
	if err != nil {
		return nil, err
	}
	var all []string
	for _, key := range slices.Sorted(maps.Keys(filters)) {
		values := filters[key]
		switch {
		case len(values) == 0 || key == "label!": // no record has a label
		case key == "label":
			return nil, nil
		case len(values) > 1:
			return nil, fmt.Errorf("the build cache filter %s accepts only one value", key)
		case key == "until" || key == "unused-for":
			rule.KeepDuration, err = age(values[0], now)
		case key == "id" || key == "parents" || key == "description":
			all = append(all, key+"~="+strconv.Quote(values[0]))
		case key == "parent": // the name in Docker's API reference
			all = append(all, "parents~="+strconv.Quote(values[0]))
		case key == "type":
			all = append(all, key+"=="+strconv.Quote(values[0]))
		case slices.Contains([]string{"inuse", "shared", "private"}, key) && (values[0] == "" || values[0] == "true"):
			all = append(all, key)
		default:
			err = fmt.Errorf("invalid filter '%s=%s': use until, id, parents, type, description, inuse=true, "+
				"shared=true or private=true", key, values[0])
		}
		if err != nil {
			return nil, err
		}
	}
	if len(all) > 0 {
		rule.Filter = []string{strings.Join(all, ",")}
	}
	return rule, nil
}

// parseFilters reads {"key":{"value":true}}, or {"key":["value"]} as docker-py sends it.
func parseFilters(text string) (map[string][]string, error) {
	var lists map[string][]string
	if text == "" || json.Unmarshal([]byte(text), &lists) == nil {
		return lists, nil
	}
	var sets map[string]map[string]bool
	if json.Unmarshal([]byte(text), &sets) != nil {
		return nil, errors.New("invalid filter")
	}
	lists = map[string][]string{}
	for key, set := range sets {
		lists[key] = slices.Sorted(maps.Keys(set))
	}
	return lists, nil
}

// age reads the filter until, in the forms that docker system prune takes for containers and images.
func age(text string, now time.Time) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return max(d, 0), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		if at, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return max(now.Sub(at), 0), nil
		}
	}
	if seconds, err := strconv.ParseFloat(text, 64); err == nil {
		return max(now.Sub(time.Unix(int64(seconds), 0)), 0), nil
	}
	return 0, fmt.Errorf(
		"invalid filter 'until=%s': use a timestamp such as 2026-01-31T12:00:00 or a duration such as 24h", text)
}

// cacheRecord is a record as Docker's API has it.
type cacheRecord struct {
	ID                string
	Parents           []string `json:" Parents,omitempty"` // the blank is Docker's
	Type, Description string
	InUse, Shared     bool
	Size              int64
	CreatedAt         time.Time
	LastUsedAt        *time.Time
	UsageCount        int
}

func (e *engine) serveUsage(w http.ResponseWriter, r *http.Request) {
	all, err := e.worker.DiskUsage(r.Context(), client.DiskUsageInfo{})
	if err != nil {
		fail(w, http.StatusInternalServerError, err)
		return
	}
	records := []cacheRecord{}
	for _, u := range all {
		records = append(records, cacheRecord{
			ID: u.ID, Parents: u.Parents, Type: string(u.RecordType), Description: u.Description, InUse: u.InUse,
			Shared: u.Shared, Size: max(u.Size, 0), CreatedAt: u.CreatedAt, LastUsedAt: u.LastUsedAt,
			UsageCount: u.UsageCount,
		})
	}
	answer(w, http.StatusOK, records)
}
