package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/bench/stats"
)

const (
	// handshakers is the number of handshakes in flight, and downloaders the number of downloads.
	handshakers, downloaders = 8, 4
	// streams is the number of requests in flight on an HTTP/2 connection.
	streams = 8
	// pacedClients send pacedRate requests per second each, which every proxy can handle.
	pacedClients, pacedRate = 10, 100
	pageURL                 = "https://" + appName + "/page"
	downloadURL             = "https://" + appName + "/download"
	// overrunMax limits h2load after its time slice. On an overloaded machine, it sometimes never exits.
	overrunMax = 10 * time.Second
	// attemptsMax limits the attempts of a measurement that fails with errOverloaded.
	attemptsMax = 4
)

var errOverloaded = errors.New("the time slice is too short for this machine: increase -slice")

// bodyBytes matches the size of all response bodies in the output of h2load. It includes unfinished responses.
var bodyBytes = regexp.MustCompile(`\((\d+)\) data`)

// h2load sends requests for one time slice, and returns their sorted latencies in milliseconds and the bytes received.
func (b *bench) h2load(ctx context.Context, p proxy, url string, options ...string) ([]float64, float64, error) {
	log := filepath.Join(b.files, "requests.log")
	if err := os.RemoveAll(log); err != nil { // h2load appends
		return nil, 0, err
	}
	args := append(options, "--duration", strconv.Itoa(int(b.slice.Milliseconds()))+"ms",
		"--tls13-ciphers", "TLS_AES_128_GCM_SHA256", "--log-file", log, "--connect-to", p.Proxy.String(), url)
	args = slices.Insert(args, 0, "h2load")
	if b.realTime {
		args = slices.Insert(args, 0, "chrt", "--fifo", "1")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, b.slice+overrunMax, errOverloaded)
	defer cancel()
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if ctx.Err() != nil {
		return nil, 0, fmt.Errorf("h2load did not finish for %s: %w", p.name, context.Cause(ctx))
	}
	size := bodyBytes.FindSubmatch(out)
	if err != nil || size == nil || !strings.Contains(string(out), " 0 failed, 0 errored") {
		return nil, 0, fmt.Errorf("h2load failed for %s (%v):\n%s", p.name, err, out) //nolint:errorlint // may be nil
	}
	lines, err := os.ReadFile(log)
	if err != nil {
		return nil, 0, err
	}
	var latencies []float64
	for line := range strings.Lines(string(lines)) {
		var start, status, microseconds int64
		if _, err := fmt.Sscan(line, &start, &status, &microseconds); err != nil || status != 200 {
			return nil, 0, fmt.Errorf("h2load logged %q for %s", line, p.name)
		}
		latencies = append(latencies, float64(microseconds)/1000)
	}
	slices.Sort(latencies)
	bytes, err := strconv.ParseFloat(string(size[1]), 64)
	return latencies, bytes, err
}

// handshakes performs full TLS 1.3 handshakes for one time slice, and returns their number. All proxies support X25519.
func (b *bench) handshakes(ctx context.Context, p proxy) (float64, error) {
	config := p.TLS(appName)
	config.MinVersion, config.CurvePreferences = tls.VersionTLS13, []tls.CurveID{tls.X25519}
	var count atomic.Int64
	var clients errgroup.Group
	end := time.Now().Add(b.slice)
	for range handshakers {
		clients.Go(func() error {
			for time.Now().Before(end) {
				conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", p.Proxy.String())
				if err != nil {
					return err
				}
				_ = conn.Close() // the handshake is complete
				count.Add(1)
			}
			return nil
		})
	}
	err := clients.Wait()
	return float64(count.Load()), err
}

// workload is one kind of traffic. run returns one value for each row.
type workload struct {
	name string
	rows []row
	run  func(context.Context, *bench, proxy) ([]float64, error)
}

var loads = []workload{
	fullLoad("http1", "HTTP/1.1 requests", pageURL, false),
	fullLoad("http2", "HTTP/2 requests", pageURL, true),
	fullLoad("download1", "HTTP/1.1 download, MiB", downloadURL, false),
	fullLoad("download2", "HTTP/2 download, MiB", downloadURL, true),
	{"handshakes", []row{{"Handshakes per CPU second", "%.0f"}, {"Handshakes per second", "%.0f"}},
		func(ctx context.Context, b *bench, p proxy) ([]float64, error) {
			r, err := b.rates(p, func() (float64, error) { return b.handshakes(ctx, p) })
			return []float64{r.proxy, r.perSecond}, err
		}},
	{"latency", []row{{"p99 latency at 1,000 requests per second (ms)", "%.2f"}},
		func(ctx context.Context, b *bench, p proxy) ([]float64, error) {
			latencies, _, err := b.h2load(ctx, p, pageURL,
				"-c", strconv.Itoa(pacedClients), "--rps", strconv.Itoa(pacedRate))
			return []float64{stats.Quantile(latencies, 0.99)}, err
		}},
	{"memory", []row{{"Anonymous memory after load (MiB)", "%.0f"}, {"Resident memory after load (MiB)", "%.0f"}},
		func(_ context.Context, _ *bench, p proxy) ([]float64, error) {
			u, err := p.usage()
			return []float64{u.anonymousMiB, u.residentMiB}, err
		}},
}

// clients returns the options of h2load for full load.
func (b *bench) clients(url string, http2 bool) []string {
	connections, each := b.concurrency, 1
	if url == downloadURL {
		connections = downloaders
	} else if http2 {
		connections, each = b.concurrency/streams, streams
	}
	options := []string{"-c", strconv.Itoa(connections), "-m", strconv.Itoa(each)}
	if !http2 {
		options = append(options, "--h1")
	}
	return options
}

// fullLoad runs h2load without a rate limit. It counts MiB for downloadURL, and otherwise requests.
func fullLoad(name, unit, url string, http2 bool) workload {
	rows := []row{
		{unit + " per CPU second", "%.0f"}, {unit + " per CPU second, with the task", "%.0f"},
		{unit + " per CPU second, with the task and the client", "%.0f"}, {unit + " per second", "%.0f"},
	}
	if url == downloadURL {
		rows = rows[:3] // h2load exceeds the time slice while a socket always has data
	}
	return workload{name, rows, func(ctx context.Context, b *bench, p proxy) ([]float64, error) {
		r, err := b.rates(p, func() (float64, error) {
			latencies, bytes, err := b.h2load(ctx, p, url, b.clients(url, http2)...)
			if url == downloadURL {
				return bytes / (1 << 20), err
			}
			return float64(len(latencies)), err
		})
		return []float64{r.proxy, r.withTask, r.withClient, r.perSecond}[:len(rows)], err
	}}
}

// measure returns one value for each row of the selected loads.
func (b *bench) measure(ctx context.Context, p proxy) (values []float64, err error) {
	for _, l := range b.loads {
		more, err := l.run(ctx, b, p)
		for attempt := 1; attempt < attemptsMax && errors.Is(err, errOverloaded); attempt++ {
			fmt.Fprintln(os.Stderr, "repeating a measurement:", err)
			more, err = l.run(ctx, b, p)
		}
		if err != nil {
			return nil, err
		}
		values = append(values, more...)
	}
	return values, nil
}
