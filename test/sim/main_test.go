package sim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"os"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shoal/node/freezer"
	"shoal/test/framework/need"
	"shoal/test/soak/edits"
)

// TestMain reports the leaked goroutines that findLeaks cannot attribute to a test, such as those that a timer started.
func TestMain(m *testing.M) {
	edits.ServeSSH()
	if len(os.Args) == 4 && os.Args[1] == freezer.Command {
		if err := freezer.Main(os.Args[2], os.Args[3]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	before := goleak.IgnoreCurrent()
	code := m.Run()
	if err := awaitNoLeaks(func() error { return goleak.Find(before) }); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// long reports whether the long simulation is requested with SHOAL_SIM=long.
func long() bool { return os.Getenv("SHOAL_SIM") == "long" }

// requested returns an error unless a simulation is requested.
func requested() error {
	if os.Getenv("SHOAL_SIM") == "short" || long() {
		return nil
	}
	return errors.New("it takes minutes; set SHOAL_SIM=short or SHOAL_SIM=long to run it")
}

// seed draws one, or takes the one to be replayed.
func seed(t *testing.T) uint64 {
	if text := os.Getenv("SHOAL_SIM_SEED"); text != "" {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("SHOAL_SIM_SEED=%s: %v", text, err)
		}
		return n
	}
	return rand.Uint64N(1 << 32)
}

// parallel runs a test concurrently with other tests, except in the long simulation. It is for tests that mostly wait
// for timeouts. TestLarge and TestStorm do not use it, because they run several managers with production timeouts.
func parallel(t *testing.T) {
	if !long() {
		t.Parallel()
	}
}

// subnets contains the loopback subnets that no cluster is using. Each process has its own /24, divided into /27s.
var subnets = func() chan netip.Prefix {
	const size = 32
	free, pid := make(chan netip.Prefix, 256/size), os.Getpid()
	for i := range cap(free) {
		free <- netip.PrefixFrom(netip.AddrFrom4([4]byte{127, byte(64 + pid>>8%128), byte(pid), byte(i * size)}), 27)
	}
	return free
}()

// awaitNoLeaks calls find until it reports no goroutine. A probe of memberlist may continue for a few probe intervals
// after the shutdown.
func awaitNoLeaks(find func() error) error {
	limit := time.Now().Add(20 * time.Second)
	for {
		if err := find(); err == nil || time.Now().After(limit) {
			return err
		}
		time.Sleep(lookAgain)
	}
}

// testLabel is the profiler label that contains the name of the test. A goroutine inherits the labels of its creator.
const testLabel = "test"

// findLeaks returns an error with the stacks of the goroutines that a test has started.
func findLeaks(test string) error {
	var profile strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
		return fmt.Errorf("list goroutines: %w", err)
	}
	label := fmt.Sprintf("%q:%q", testLabel, test)
	stacks := slices.DeleteFunc(strings.Split(profile.String(), "\n\n"),
		func(stack string) bool { return !strings.Contains(stack, label) })
	if len(stacks) > 0 {
		return errors.New("leaked goroutines:\n" + strings.Join(stacks, "\n\n"))
	}
	return nil
}

// labelGoroutines makes findLeaks report the goroutines that the caller starts until it calls stop.
func labelGoroutines(test string) (stop func()) {
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels(testLabel, test)))
	return func() { pprof.SetGoroutineLabels(context.Background()) }
}

func TestFindLeaks(t *testing.T) {
	release, stop := make(chan struct{}), labelGoroutines(t.Name())
	go func() { <-release }()
	stop()
	if findLeaks(t.Name()) == nil {
		t.Error("a running goroutine is not reported")
	}
	must(t, findLeaks("TestOther"))
	close(release)
	must(t, awaitNoLeaks(func() error { return findLeaks(t.Name()) }))
}

// newCluster starts a cluster that is shut down when the test ends. The test fails if it leaks a goroutine.
func newCluster(t *testing.T, cfg Config) *Cluster {
	t.Helper()
	need.Feature(t, "simulation", requested())
	cfg.Base = <-subnets
	stopLabeling := labelGoroutines(t.Name())
	t.Cleanup(func() {
		stopLabeling()
		if err := awaitNoLeaks(func() error { return findLeaks(t.Name()) }); err != nil {
			t.Error(err)
		}
		subnets <- cfg.Base
	})
	cfg.Dir, cfg.Fail = t.TempDir(), t.Errorf
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	c, err := NewCluster(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Errorf("shut down: %v", err)
		}
	})
	return c
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
