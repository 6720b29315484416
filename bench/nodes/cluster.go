package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moby/moby/api/types/events"

	"shoal/bench/harness"
	"shoal/test/framework/lab"
)

// cluster is a lab with the daemons of one engine.
type cluster struct {
	*benchmark
	lab   *lab.Lab
	hosts []lab.Host
	pids  []int // of the daemons, in the order of hosts
	// electionLog is the text that a manager logs when it becomes the leader.
	electionLog string
	// hasVIPs is false for dockerd, which requires IPVS for virtual IPs and a registry to distribute an image.
	hasVIPs    bool
	markedDown [lab.Managers]atomic.Int64
}

// countMarkedDown follows the node events of a manager until ctx ends.
func (c *cluster) countMarkedDown(ctx context.Context, manager int) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet,
		"http://manager/events?filters="+url.QueryEscape(`{"type":["node"]}`), nil)
	if err != nil {
		return err
	}
	response, err := c.hosts[manager].Client().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	for stream := json.NewDecoder(response.Body); ; {
		var event events.Message
		if err := stream.Decode(&event); err != nil {
			return fmt.Errorf("read the node events: %w", err)
		}
		if event.Actor.Attributes["state.new"] == "down" {
			c.markedDown[manager].Add(1)
		}
	}
}

// timesMarkedDown returns the highest count, because an overloaded manager can fall behind the leader.
func (c *cluster) timesMarkedDown() (n int64) {
	for i := range c.markedDown {
		n = max(n, c.markedDown[i].Load())
	}
	return n
}

// killDaemons ends all daemons together. Removing one host at a time would overload the remaining hosts.
func (c *cluster) killDaemons() (err error) {
	for _, pid := range c.pids {
		err = errors.Join(err, syscall.Kill(pid, syscall.SIGKILL))
	}
	return err
}

// elections returns the number of elections after the first.
func (c *cluster) elections() (n int, err error) {
	for _, h := range c.hosts[:lab.Managers] {
		log, readErr := os.ReadFile(h.LogFile())
		n, err = n+bytes.Count(log, []byte(c.electionLog)), errors.Join(err, readErr)
	}
	return max(n-1, 0), err
}

// usage contains totals for the daemons of all workers, and the bytes that their hosts have sent.
type usage struct {
	cpu     time.Duration
	wakeups int64
	sent    int
}

func (c *cluster) workerUsage() (u usage, _ error) {
	const sentColumn = 8
	workers := c.pids[lab.Managers:]
	for _, pid := range workers {
		table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", pid))
		_, row, found := strings.Cut(string(table), " eth0:")
		if !found {
			return u, errors.Join(fmt.Errorf("process %d has no interface eth0", pid), err)
		}
		n, err := strconv.Atoi(strings.Fields(row)[sentColumn])
		if err != nil {
			return u, err
		}
		u.sent += n
	}
	var cpuErr, wakeupsErr error
	u.cpu, cpuErr = harness.CPUTime(workers)
	u.wakeups, wakeupsErr = harness.Wakeups(workers)
	return u, errors.Join(cpuErr, wakeupsErr)
}
