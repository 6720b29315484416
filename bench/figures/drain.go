package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

// calmReplicas is a multiple of the three hosts of a lab, so that each has the same share.
const calmReplicas = 9

// calm drains a host, takes it back, updates the service and lets it scale out, under rate requests a second.
func calm(ctx context.Context, l *lab.Lab, rate int) error {
	s, err := testbed.Open(ctx, l, calmReplicas)
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	host := l.Hosts()[1].Name
	routes := slices.Concat(s.Routes(", one-shot", load.Asker), s.Routes(", keep-alive", load.KeepAlive))
	routes = slices.DeleteFunc(routes, func(r *load.Route) bool { // the drain ends the client on that host
		return r.Name == testbed.Inside(host)+", one-shot" || r.Name == testbed.Inside(host)+", keep-alive"
	})
	s.StartLoad(ctx, rate, routes)
	defer s.Prober.Stop()
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"drain " + host, func() error { return makeHold(ctx, s, host, swarm.NodeAvailabilityDrain, 0) }},
		{host + " is back", func() error {
			return makeHold(ctx, s, host, swarm.NodeAvailabilityActive, calmReplicas/len(l.Hosts()))
		}},
		{"update", func() error { return s.Update(ctx, 1) }},
		{"scale out", func() error { return scaleOut(ctx, s) }},
	} {
		began := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		fmt.Printf("%s: %s\n", step.name, load.Round(time.Since(began)))
		if err := printEvents(ctx, l.Hosts()[0], began); err != nil {
			return err
		}
	}
	s.Prober.Stop()
	return testbed.Account(s.Prober)
}

// makeHold sets the availability of a host, and waits until as many tasks of the service run there as want, and no more
// than its replicas anywhere.
func makeHold(ctx context.Context, s *testbed.Testbed, host string, to swarm.NodeAvailability, want int) error {
	var n swarm.Node
	if err := s.Lab.Call(ctx, http.MethodGet, "/nodes/"+host, nil, &n); err != nil {
		return err
	}
	n.Spec.Availability = to
	path := "/nodes/" + n.ID + "/update?version=" + strconv.FormatUint(n.Version.Index, 10)
	if err := s.Lab.Call(ctx, http.MethodPost, path, n.Spec, nil); err != nil {
		return err
	}
	return lab.WaitFor(ctx, 3*testbed.Timeout, "the tasks on "+host, func(ctx context.Context) error {
		tasks, err := lab.Running(ctx, s.Lab, testbed.Web, calmReplicas)
		there := slices.DeleteFunc(tasks, func(t swarm.Task) bool { return t.NodeID != n.ID })
		if err == nil && len(there) != want {
			return fmt.Errorf("%d run there", len(there))
		}
		return err
	})
}

// scaleOut gives the service a target that its load exceeds, and waits until it has grown to its most.
func scaleOut(ctx context.Context, s *testbed.Testbed) error {
	var found swarm.Service
	if err := s.Lab.Call(ctx, http.MethodGet, "/services/"+testbed.Web, nil, &found); err != nil {
		return err
	}
	found.Spec.Labels = map[string]string{labels.Scale: "9..12", labels.ScaleConnections: "0.2"}
	path := "/services/" + found.ID + "/update?version=" + strconv.FormatUint(found.Version.Index, 10)
	if err := s.Lab.Call(ctx, http.MethodPost, path, found.Spec, nil); err != nil {
		return err
	}
	_, err := s.Running(ctx, testbed.Web, 12)
	return err
}

// printEvents prints what the events of the service have said since then.
func printEvents(ctx context.Context, h lab.Host, since time.Time) error {
	unix := func(t time.Time) string { return fmt.Sprintf("%d.%09d", t.Unix(), t.Nanosecond()) }
	request, err := http.NewRequestWithContext(ctx, http.MethodGet,
		"http://shoal/events?since="+unix(since)+"&until="+unix(time.Now()), nil)
	if err != nil {
		return err
	}
	response, err := h.Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		var m events.Message
		if err := json.Unmarshal(lines.Bytes(), &m); err != nil {
			return err
		}
		if a := m.Actor.Attributes; a["name"] == testbed.Web && a["reason"]+a["updatestate.new"] != "" {
			after := load.Round(time.Unix(0, m.TimeNano).Sub(since))
			fmt.Printf("  %8s  %s%s\n", after, a["reason"], a["updatestate.new"])
		}
	}
	return lines.Err()
}
