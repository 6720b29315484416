package testbed

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/load"
)

// Update replaces every task once, two at a time, and returns when that is done.
func (s *Testbed) Update(ctx context.Context, turn int) error {
	var found swarm.Service
	if err := s.Lab.Call(ctx, http.MethodGet, "/services/"+Web, nil, &found); err != nil {
		return err
	}
	order := []swarm.UpdateOrder{swarm.UpdateOrderStopFirst, swarm.UpdateOrderStartFirst}[turn%2]
	found.Spec.TaskTemplate.ForceUpdate++
	found.Spec.UpdateConfig = &swarm.UpdateConfig{
		Parallelism:   2,
		Monitor:       time.Second,
		FailureAction: swarm.UpdateFailureActionPause,
		Order:         order,
	}
	since := time.Now()
	version := strconv.FormatUint(found.Version.Index, 10)
	if err := s.Lab.Call(ctx, http.MethodPost, "/services/"+found.ID+"/update?version="+version, found.Spec,
		nil); err != nil {
		return err
	}
	return Await(ctx, "the update", func(ctx context.Context) error {
		if err := s.Lab.Call(ctx, http.MethodGet, "/services/"+found.ID, nil, &found); err != nil {
			return err
		}
		st := found.UpdateStatus
		if st == nil || st.StartedAt == nil || st.StartedAt.Before(since) {
			return errors.New("it has not begun")
		}
		if st.State != swarm.UpdateStateCompleted {
			return fmt.Errorf("it is %s: %s", st.State, st.Message)
		}
		return nil
	})
}

// Account prints the number of requests of each route. It returns an error if one was lost.
func Account(p *load.Prober) error {
	type count struct{ all, lost int }
	routes := map[string]*count{}
	var lost []load.Sample
	all := p.Samples()
	for _, sample := range all {
		c := routes[sample.Route]
		if c == nil {
			c = &count{}
			routes[sample.Route] = c
		}
		c.all++
		if sample.Failed != "" {
			c.lost++
			lost = append(lost, sample)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(routes)) {
		fmt.Printf("%-36s %7d requests, %d lost\n", name, routes[name].all, routes[name].lost)
	}
	fmt.Printf("all: %d requests, %d lost; %d turns left out because too many requests were in flight\n", len(all),
		len(lost), p.Skipped())
	if len(lost) == 0 {
		return nil
	}
	fmt.Print(load.Details(lost, all[0].Began))
	first := lost[0]
	return fmt.Errorf("%d requests were lost, the first from %s to %s (%s): %s", len(lost),
		first.Began.UTC().Format(time.TimeOnly+".000"), first.Ended.UTC().Format(time.TimeOnly+".000"), first.Route,
		first.Failed)
}
