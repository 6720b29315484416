// Command https measures the built-in HTTPS proxy on a lab of three hosts: its speed beside other reverse proxies, the
// requests that it loses, the time to obtain a certificate, and its memory with many host names.
package main

import (
	"context"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/bench/stats"
	"shoal/test/framework/lab"
)

// bench is one run of the benchmark.
type bench struct {
	lab    *lab.Lab
	shoald string
	// programs is the directory with the other proxies, and files the directory for their configuration.
	programs, files string
	// roots verifies the certificate that all proxies use.
	roots           *x509.CertPool
	rounds, updates int
	slice, outage   time.Duration
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "https:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	var b bench
	config := lab.Config{Hosts: 3, Prefix: "web"}
	flag.StringVar(&config.Dir, "dir", "/run/shoal-web", "the lab's directory")
	flag.StringVar(&config.Subnet, "subnet", "10.79.0.0/24", "an unused /24 for the lab")
	flag.StringVar(&b.shoald, "shoald", "bin/shoald", "the daemon")
	flag.StringVar(&b.programs, "programs", ".cache/clients", "the directory into which `packages https` installs")
	flag.IntVar(&b.rounds, "rounds", 7, "rounds of speed, certificates and names")
	flag.IntVar(&b.updates, "updates", 30, "rolling updates for each proxy")
	flag.DurationVar(&b.slice, "slice", 2*time.Second, "duration of one measurement of speed")
	flag.DurationVar(&b.outage, "outage", time.Minute, "time without shoald")
	image := flag.String("image", "bin/webapp.tar", "the archive of the application's image")
	only := flag.String("only", "speed,updates,outage,certificates,names,testssl", "the measurements to run")
	flag.Parse()
	if flag.NArg() > 0 || min(b.rounds, b.updates) < 1 || b.slice < time.Second {
		return errors.New("the command takes no arguments, all numbers must be at least 1, and -slice at least 1s")
	}
	measurements := map[string]func(context.Context) error{
		"speed": b.compareSpeed, "updates": b.compareUpdates, "outage": b.stopDaemons,
		"certificates": b.orderCertificates, "names": b.addNames, "testssl": b.runTestSSL,
	}
	names := strings.Split(*only, ",")
	for _, name := range names {
		if measurements[name] == nil {
			return fmt.Errorf("unknown measurement %q: see the default of -only", name)
		}
	}
	for _, path := range []*string{&b.shoald, &b.programs} {
		if *path, err = filepath.Abs(*path); err != nil {
			return err
		}
	}
	config.Shoald, config.Images, b.files = b.shoald, []string{*image}, filepath.Join(config.Dir, "files")
	for _, name := range names {
		if err := b.onNewLab(ctx, config, measurements[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (b *bench) onNewLab(ctx context.Context, config lab.Config, measure func(context.Context) error) (err error) {
	if b.lab, err = lab.New(config); err != nil {
		return err
	}
	if err := b.lab.Up(ctx); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.lab.Down(context.WithoutCancel(ctx))) }()
	if err := b.prepare(ctx); err != nil {
		return err
	}
	return measure(ctx)
}

// summary formats the median and the range of values.
func summary(format string, values []float64) string {
	v := slices.Sorted(slices.Values(values))
	return fmt.Sprintf(format+" ("+format+"–"+format+")", stats.Quantile(v, 0.5), v[0], v[len(v)-1])
}
