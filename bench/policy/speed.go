package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/sys/unix"

	"shoal/bench/stats"
	"shoal/control/api/labels"
	"shoal/internal/wait"
	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/policy"
	"shoal/test/framework/web"
)

// echoPort is served by this process in each server's namespace. An echo server does no work, so it shows the highest
// relative cost of the rules.
const echoPort = 7000

// workload is one kind of operation against a server.
type workload struct {
	name string
	port uint16
	// request has a response that arrives in one segment.
	request string
	// reconnects is set if each request uses a new connection.
	reconnects bool
}

var workloads = []workload{
	{"HTTP requests", 80, "GET / HTTP/1.1\r\nHost: x\r\n\r\n", false},
	{"HTTP connections", 80, "GET / HTTP/1.1\r\nHost: x\r\n\r\n", true},
	{"echo requests", echoPort, "?", false},
	{"echo connections", echoPort, "?", true},
}

// compareSpeed measures three servers on one node from a client on another node. The second unprotected server shows
// the noise of the method.
func (b *bench) compareSpeed(ctx context.Context) error {
	names := []string{"open", "control", "protected"}
	var addrs []netip.Addr
	for _, name := range names {
		set := map[string]string{labels.Ready: "accepts"}
		if name == "protected" {
			set[labels.AllowFrom] = "client:80, client:7000"
		}
		tasks, err := b.deploy(ctx, policy.Service(name, 1, set, lab.On("h2")))
		if err != nil {
			return err
		}
		l, err := netns.Listen(ctx, policy.Namespace(tasks[0]), "tcp", fmt.Sprintf("0.0.0.0:%d", echoPort))
		if err != nil {
			return err
		}
		defer func() { _ = l.Close() }() // ends serveEcho
		go serveEcho(l)
		vip, err := lab.VirtualIP(ctx, b.lab, name, policy.Network)
		if addrs = append(addrs, vip); err != nil {
			return err
		}
	}
	if _, err := b.deploy(ctx, policy.Service("client", 0, nil, lab.On("h1"))); err != nil {
		return err
	}
	for _, clients := range []int{10, b.tasks} {
		_, err := web.Change(ctx, b.lab, "client", func(s *swarm.ServiceSpec) {
			s.Mode.Replicated.Replicas = new(uint64(clients))
			s.TaskTemplate.Placement.Constraints = []string{"node.hostname!=h2"}
		})
		if err != nil {
			return err
		}
		tasks, err := b.running(ctx, "client", clients)
		if err != nil {
			return err
		}
		if err := awaitIdle(ctx); err != nil {
			return err
		}
		fmt.Printf("speed with %d allowed tasks, divided by the unprotected service (median and interval)\n", clients)
		for _, w := range workloads {
			if err := netns.Do(policy.Namespace(tasks[0]), func() error { return b.compare(w, addrs) }); err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	return nil
}

// awaitIdle waits until the CPUs are mostly idle, because the nodes stay busy after many tasks have started.
func awaitIdle(ctx context.Context) error {
	const interval, minIdle = 5 * time.Second, 0.7
	idleSeconds := func() (idle float64, err error) {
		raw, err := os.ReadFile("/proc/uptime")
		if err == nil {
			_, err = fmt.Sscan(string(raw), new(float64), &idle)
		}
		return idle, err
	}
	return lab.WaitFor(ctx, 2*time.Minute, "idle CPUs", func(ctx context.Context) error {
		before, beforeErr := idleSeconds()
		sleepErr := wait.Sleep(ctx, interval)
		after, afterErr := idleSeconds()
		share := (after - before) / interval.Seconds() / float64(runtime.NumCPU())
		if err := errors.Join(beforeErr, sleepErr, afterErr); err != nil || share >= minIdle {
			return err
		}
		return fmt.Errorf("the CPUs are only %.0f%% idle", 100*share)
	})
}

func serveEcho(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			// Hiding the connection's type avoids splice(2), which needs a pipe. The client reports any failure.
			_, _ = io.CopyBuffer(struct{ io.Writer }{conn}, struct{ io.Reader }{conn}, make([]byte, 64))
			_ = conn.Close()
		}()
	}
}

// compare measures the servers in short, rotating turns, so that all of them see the same state of the machine.
func (b *bench) compare(w workload, addrs []netip.Addr) error {
	rates, ratios, err := stats.Paired(b.rounds, len(addrs),
		func(i int) (float64, error) { return w.rate(addrs[i], b.slice) })
	if err != nil {
		return err
	}
	interval := func(values []float64) string {
		middle, low, high := stats.Interval(values)
		return fmt.Sprintf("%.3f (%.3f–%.3f)", middle, low, high)
	}
	fmt.Printf("  %-17s %7.0f/s  protected %s  control %s\n", w.name,
		stats.Quantile(slices.Sorted(slices.Values(rates[0])), 0.5), interval(ratios[2]), interval(ratios[1]))
	return nil
}

// rate returns the operations per second. It uses blocking sockets of the calling thread's namespace.
func (w workload) rate(addr netip.Addr, slice time.Duration) (float64, error) {
	began, done, buffer := time.Now(), 0, make([]byte, 4096)
	for time.Since(began) < slice {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return 0, err
		}
		// A reset leaves no socket in TIME_WAIT, which would use up the client's ports.
		err = errors.Join(unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}),
			unix.Connect(fd, &unix.SockaddrInet4{Addr: addr.As4(), Port: int(w.port)}))
		for again := true; err == nil && again; again = !w.reconnects && time.Since(began) < slice {
			if _, err = unix.Write(fd, []byte(w.request)); err == nil {
				err = readResponse(fd, buffer)
			}
			done++
		}
		if err := errors.Join(err, unix.Close(fd)); err != nil {
			return 0, err
		}
	}
	return float64(done) / time.Since(began).Seconds(), nil
}

func readResponse(fd int, buffer []byte) error {
	n, err := unix.Read(fd, buffer)
	if err == nil && n == 0 {
		return io.ErrUnexpectedEOF
	}
	return err
}
