// Package powercut simulates a power failure of a lab's hosts during writes and discards all unsynced data. After the
// hosts have restarted, it counts the acknowledged writes that were lost. It requires a lab in which each host has its
// own disk.
package powercut

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
)

const (
	// writers is how many clients write at the same time, each one thing after another.
	writers = 4
	// leastWrites are acknowledged before each cut, and up to cutWithin passes after them.
	leastWrites = 10
	cutWithin   = 500 * time.Millisecond
	writeWithin = 5 * time.Second
)

// Run cuts the power of the hosts, all at once, as many times as cuts says, and tells
// out how it went. What was acknowledged is services of the cluster, and containers of
// the hosts that are cut. It is an error when any of them is lost.
func Run(ctx context.Context, l *lab.Lab, hosts []lab.Host, cuts int, out io.Writer) error {
	r := &run{lab: l, hosts: hosts}
	var slowest time.Duration
	for n := range cuts {
		written, err := r.cut(ctx)
		if err != nil {
			return fmt.Errorf("cut %d: %w", n+1, err)
		}
		began := time.Now()
		if err := l.Heal(ctx); err != nil {
			return fmt.Errorf("cut %d: the hosts do not come back by themselves: %w", n+1, err)
		}
		took := time.Since(began)
		slowest = max(slowest, took)
		if err := r.check(ctx); err != nil {
			return fmt.Errorf("cut %d: %w", n+1, err)
		}
		if _, err := fmt.Fprintf(out, "cut %2d: %4d writes acknowledged before it, ready after %s, lost 0\n", n+1,
			written, took.Round(time.Millisecond)); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(out,
		"%d cuts of %s: %d services and %d containers acknowledged, 0 lost, ready after %s at most\n", cuts,
		names(hosts),
		len(r.services), r.countContainers(), slowest.Round(time.Millisecond))
	return err
}

func names(hosts []lab.Host) (out []string) {
	for _, h := range hosts {
		out = append(out, h.Name)
	}
	return out
}

// run remembers what was acknowledged.
type run struct {
	lab   *lab.Lab
	hosts []lab.Host

	mu         sync.Mutex
	next       int
	off        bool // the power is being cut: an answer that still comes would not be heard
	services   []string
	containers map[string][]string // by host
}

func (r *run) countContainers() (n int) {
	for _, ids := range r.containers {
		n += len(ids)
	}
	return n
}

func (r *run) setOff(off bool) {
	r.mu.Lock()
	r.off = off
	r.mu.Unlock()
}

func (r *run) acknowledged() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.services) + r.countContainers()
}

// cut writes until the power is gone, and returns how much was acknowledged.
func (r *run) cut(ctx context.Context) (int, error) {
	before := r.acknowledged()
	writing, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	for i := range writers {
		wg.Go(func() { r.write(writing, i) })
	}
	deadline := time.Now().Add(time.Minute)
	for r.acknowledged() < before+leastWrites {
		if time.Now().After(deadline) {
			return 0, errors.New("nothing is acknowledged within a minute")
		}
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(rand.N(cutWithin))
	r.setOff(true)
	var errs []error
	for _, h := range r.hosts {
		errs = append(errs, r.lab.PowerCut(ctx, h))
	}
	stop()
	wg.Wait()
	r.setOff(false)
	return r.acknowledged() - before, errors.Join(errs...)
}

// write makes one thing after another until ctx ends: a service through any manager, or
// a container on a host that will be cut.
func (r *run) write(ctx context.Context, writer int) {
	for n := writer; ctx.Err() == nil; n++ {
		r.mu.Lock()
		r.next++
		name := fmt.Sprintf("cut-%d", r.next)
		r.mu.Unlock()
		if n%4 == 0 {
			r.writeContainer(ctx, r.hosts[n/4%len(r.hosts)], name)
			continue
		}
		managers := slices.DeleteFunc(r.lab.Hosts(), func(h lab.Host) bool { return !h.Manager() })
		r.writeService(ctx, managers[n%len(managers)], name)
	}
}

func (r *run) writeService(ctx context.Context, at lab.Host, name string) {
	ctx, cancel := context.WithTimeout(ctx, writeWithin)
	defer cancel()
	if err := at.Call(ctx, http.MethodPost, "/services/create", lab.Service(name, 0), nil); err != nil {
		return // nobody was told that it is there
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.off {
		r.services = append(r.services, name)
	}
}

func (r *run) writeContainer(ctx context.Context, at lab.Host, name string) {
	ctx, cancel := context.WithTimeout(ctx, writeWithin)
	defer cancel()
	request := container.CreateRequest{
		Config: &container.Config{Image: "shoal/whoami"}, HostConfig: &container.HostConfig{NetworkMode: "none"},
	}
	var made container.CreateResponse
	if err := at.Call(ctx, http.MethodPost, "/containers/create?name="+name, request, &made); err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.off {
		return
	}
	if r.containers == nil {
		r.containers = map[string][]string{}
	}
	r.containers[at.Name] = append(r.containers[at.Name], made.ID)
}

// check asks the hosts that were cut for everything that was ever acknowledged.
func (r *run) check(ctx context.Context) error {
	for _, h := range r.hosts {
		var here []container.Summary
		if err := h.Call(ctx, http.MethodGet, "/containers/json?all=1", nil, &here); err != nil {
			return err
		}
		found := map[string]bool{}
		for _, c := range here {
			found[c.ID] = true
		}
		if err := missing("containers of "+h.Name, r.containers[h.Name], found); err != nil {
			return err
		}
		if !h.Manager() {
			continue
		}
		var services []swarm.Service
		if err := h.Call(ctx, http.MethodGet, "/services", nil, &services); err != nil {
			return err
		}
		for _, s := range services {
			found[s.Spec.Name] = true
		}
		if err := missing("services on "+h.Name, r.services, found); err != nil {
			return err
		}
	}
	return nil
}

func missing(what string, acknowledged []string, found map[string]bool) error {
	lost := slices.DeleteFunc(slices.Clone(acknowledged), func(name string) bool { return found[name] })
	if len(lost) > 0 {
		return fmt.Errorf("%d of %d acknowledged %s are lost: %q", len(lost), len(acknowledged), what, lost)
	}
	return nil
}
