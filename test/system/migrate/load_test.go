//go:build lab

package migrate

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
)

// target is a service that clients outside the hosts use.
type target struct {
	name string
	port int
	// hasData is set if it may be away while it moves.
	hasData bool
}

// addresses returns where the service answers now.
func (s site) addresses(x target) (found []string) {
	for _, h := range s.hosts {
		address := fmt.Sprintf("%s:%d", h.Address, x.port)
		ask := get(address)
		if x.name == "db" {
			ask = func(ctx context.Context) (string, error) { return s.sql(ctx, address, "SELECT 1") }
		}
		if _, err := ask(s.Context()); err == nil {
			found = append(found, address)
		}
	}
	return found
}

// timeout is how long a client waits. A busy machine is slow, and a slow answer is no lost one.
func timeout() time.Duration { return labtest.Within(5 * time.Second) }

// get opens a new connection for each request, and never repeats one.
func get(address string) load.Ask {
	client := &http.Client{Timeout: timeout(), Transport: &http.Transport{DisableKeepAlives: true}}
	return func(context.Context) (string, error) {
		resp, err := client.Get("http://" + address + "/")
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err == nil && resp.StatusCode != http.StatusOK {
			err = fmt.Errorf("status %s", resp.Status)
		}
		return string(body), err
	}
}

// sql runs a statement with the client of the database's image.
func (s site) sql(ctx context.Context, address, statement string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*timeout())
	defer cancel()
	host, _, _ := strings.Cut(address, ":")
	cmd := exec.CommandContext(ctx, "chroot", filepath.Join(s.dir, "client"), "mariadb", "-h", host, "-u", "root", "-N",
		"--connect-timeout", fmt.Sprint(int(timeout().Seconds())), "-e", statement, "shop")
	cmd.Env = s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return string(out), err
}

// rows numbers the rows that the test writes.
var rows atomic.Int64

func (s site) insert(address string) load.Ask {
	return func(ctx context.Context) (string, error) {
		id := strconv.FormatInt(rows.Add(1), 10)
		_, err := s.sql(ctx, address, "INSERT INTO orders VALUES ("+id+")")
		return id, err
	}
}

// underLoad runs an event while clients use the services at every address at which they answered before it. Services
// without data may lose no request, and the database no row that it has acknowledged.
func (s site) underLoad(what string, targets []target, event func()) {
	s.Helper()
	probers, places := map[string]*load.Prober{}, map[string][]string{}
	for _, x := range targets {
		if places[x.name] = s.addresses(x); len(places[x.name]) == 0 {
			s.Fatalf("%s answers nowhere before %s", x.name, what)
		}
		var routes []*load.Route
		pause := 25 * time.Millisecond
		for _, address := range places[x.name] {
			route := &load.Route{Name: address, Ask: get(address)}
			if x.name == "db" {
				route.Ask, pause = s.insert(address), 200*time.Millisecond
			}
			routes = append(routes, route)
		}
		probers[x.name] = load.Start(s.Context(), labtest.Within(pause), routes...)
		defer probers[x.name].Stop()
	}
	began := time.Now()
	event()
	s.Logf("%s: %s", what, load.Round(time.Since(began)))
	for _, x := range targets {
		labtest.Eventually(s.T, time.Minute, x.name+" answers where it did", func() error {
			now := s.addresses(x)
			if slices.ContainsFunc(places[x.name], func(a string) bool { return !slices.Contains(now, a) }) {
				return fmt.Errorf("it answers at %v, and did at %v", now, places[x.name])
			}
			return nil
		})
	}
	for _, x := range targets {
		probers[x.name].Stop()
		s.judge(x, probers[x.name].Samples(), began, places[x.name][0])
	}
}

func (s site) judge(x target, samples []load.Sample, began time.Time, address string) {
	s.Helper()
	slices.SortFunc(samples, func(a, b load.Sample) int { return a.Ended.Compare(b.Ended) })
	var lost []load.Sample
	var away, slowest time.Duration
	last := began
	for _, one := range samples {
		if one.Failed != "" {
			lost = append(lost, one)
			continue
		}
		away, slowest, last = max(away, one.Ended.Sub(last)), max(slowest, one.Ended.Sub(one.Began)), one.Ended
	}
	switch {
	case !x.hasData:
		s.Logf("  %-6s lost %d of %d requests, the slowest took %s", x.name, len(lost), len(samples),
			load.Round(slowest))
		if len(lost) > 0 || len(samples) == 0 {
			s.Errorf("%s has lost requests: %s", x.name, load.Details(lost, began))
		}
	case x.name != "db":
		s.Logf("  %-6s away for %s", x.name, load.Round(away))
	default:
		out, err := s.sql(s.Context(), address, "SELECT id FROM orders")
		stored := strings.Fields(out)
		missing := slices.DeleteFunc(slices.Clone(samples),
			func(one load.Sample) bool { return one.Failed != "" || slices.Contains(stored, one.Task) })
		s.Logf("  %-6s away for %s, lost %d of %d acknowledged writes", x.name, load.Round(away), len(missing),
			len(samples)-len(lost))
		if err != nil || len(missing) > 0 || len(lost) == len(samples) {
			s.Errorf("the database lacks rows: %v, %v", err, missing)
		}
	}
}
