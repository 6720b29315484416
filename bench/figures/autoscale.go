package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

// beat is how long the load stays the same, and what one point of the picture covers.
const beat = 5 * time.Second

// rates is the load in requests a second, beat by beat: it rises, stays, falls, rests and jumps.
var rates = slices.Concat([]int{50, 50, 50, 100, 150, 200, 300, 400, 500, 600, 700}, slices.Repeat([]int{800}, 6),
	[]int{700, 600, 500, 400, 300, 200, 100}, slices.Repeat([]int{50}, 10), slices.Repeat([]int{800}, 14))

// point is what one beat has shown.
type point struct {
	rate, tasks int
	median, p99 time.Duration
}

// autoscale lets a service follow the rates, and writes the picture to a file. Each task may use a tenth of a
// processor, so that a few tasks are too few on any machine.
func autoscale(ctx context.Context, l *lab.Lab, picture string) error {
	s, err := testbed.Open(ctx, l, 1, func(s *swarm.ServiceSpec) {
		s.Labels = map[string]string{labels.Scale: "1..10", labels.ScaleCPU: "40%", labels.ScaleCooldown: "30s"}
		s.TaskTemplate.Resources = &swarm.ResourceRequirements{Limits: &swarm.Limit{NanoCPUs: 1e8}}
	})
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	routes := s.Routes("", func(address string, dial load.Dialer) load.Ask {
		return load.AskerWithin(2*beat-time.Second, address, dial)
	})
	began, points, probers := time.Now(), make([]point, len(rates)), make([]*load.Prober, len(rates))
	for i, rate := range rates {
		probers[i] = load.Start(ctx, time.Second/time.Duration(rate), routes...)
		time.Sleep(time.Until(began.Add(time.Duration(i+1) * beat)))
		go probers[i].Stop() // the next beat does not wait for slow answers
		tasks, err := lab.List[swarm.Task](ctx, l, "/tasks", map[string][]string{"service": {testbed.Web}})
		if err != nil {
			return err
		}
		points[i].tasks = len(slices.DeleteFunc(tasks, func(t swarm.Task) bool {
			return t.Status.State != swarm.TaskStateRunning
		}))
	}
	all, lost := 0, 0
	for i, p := range probers {
		p.Stop()
		lost += points[i].measure(p.Samples())
		all += len(p.Samples())
		fmt.Printf("%4s %4d requests/s %2d tasks, median %s, p99 %s\n", time.Duration(i)*beat, points[i].rate,
			points[i].tasks, points[i].median.Round(time.Microsecond), points[i].p99.Round(time.Microsecond))
	}
	fmt.Printf("%d requests, %d lost\n", all, lost)
	return errors.Join(printEvents(ctx, l.Hosts()[0], began), os.WriteFile(picture, drawScaling(points), 0o644))
}

// measure fills in the load and the times of its answers, and returns how many requests have failed.
func (p *point) measure(samples []load.Sample) (lost int) {
	var took []time.Duration
	for _, sample := range samples {
		if took = append(took, sample.Ended.Sub(sample.Began)); sample.Failed != "" {
			lost++
		}
	}
	slices.Sort(took)
	p.rate, p.median, p.p99 = len(took)/int(beat/time.Second), stats.Quantile(took, 0.5), stats.Quantile(took, 0.99)
	return lost
}

// wake lets a service scale to zero again and again, and measures its first request, through each host in turn.
func wake(ctx context.Context, l *lab.Lab, rounds int) error {
	spec := lab.Service(testbed.Web, 0, lab.Published(testbed.Port, network.TCP))
	spec.Labels = map[string]string{labels.Scale: "0..1", labels.ScaleCooldown: "10s"}
	if err := l.Call(ctx, http.MethodPost, "/services/create", spec, nil); err != nil {
		return err
	}
	var took, held []time.Duration
	var err error
	for i := 0; i < rounds && err == nil; i++ {
		err = testbed.Await(ctx, "a standby task alone", func(ctx context.Context) error { return asleep(ctx, l) })
		if err == nil {
			h, began := l.Hosts()[i%len(l.Hosts())], time.Now()
			var up time.Duration
			up, err = uptime(ctx, net.JoinHostPort(h.Address.String(), strconv.Itoa(testbed.Port)))
			took, held = append(took, time.Since(began)), append(held, up)
		}
	}
	if err == nil {
		fmt.Println("the first request:", distribution(took))
		fmt.Println("of that, after the task listens:", distribution(held))
	}
	return errors.Join(err, l.Call(context.WithoutCancel(ctx), http.MethodDelete, "/services/"+testbed.Web, nil, nil))
}

// uptime returns for how long the task has listened when a request over a new connection reaches it.
func uptime(ctx context.Context, address string) (time.Duration, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/uptime", nil)
	if err != nil {
		return 0, err
	}
	client := http.Client{Timeout: testbed.Timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 64))
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(string(text))
}

func asleep(ctx context.Context, l *lab.Lab) error {
	tasks, err := lab.List[swarm.Task](ctx, l, "/tasks", map[string][]string{"service": {testbed.Web}})
	if err == nil && (len(tasks) != 1 || tasks[0].DesiredState != swarm.TaskStateReady ||
		tasks[0].Status.State != swarm.TaskStateReady) {
		return fmt.Errorf("it has %d tasks, or one that does not stand by", len(tasks))
	}
	return err
}
