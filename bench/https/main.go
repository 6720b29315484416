// Command https measures the built-in HTTPS proxy on a lab of three hosts: its speed beside other reverse proxies, the
// requests that it loses, the time to obtain a certificate, and its memory with many host names.
package main

import (
	"context"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/bench/harness"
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
	concurrency     int
	slice, outage   time.Duration
	realTime        bool
	// peers and loads are the selection for the measurements speed and remote.
	peers []peer
	loads []workload
	// before is a second lab with another build. It is used only if it has a daemon.
	before lab.Config
}

func main() { harness.Main("https", run) }

func run(ctx context.Context) error {
	var b bench
	config := lab.Config{
		Hosts: 3, Prefix: "web", Dir: "/run/shoal-web", Subnet: "10.79.0.0/24", Images: []string{"bin/webapp.tar"},
	}
	flag.StringVar(&b.programs, "programs", ".cache/clients", "the directory into which `packages https` installs")
	flag.IntVar(&b.rounds, "rounds", 7, "rounds of speed, remote, features, certificates and names")
	flag.IntVar(&b.updates, "updates", 30, "rolling updates for each proxy")
	flag.IntVar(&b.concurrency, "concurrency", 64, "requests in flight at full load")
	flag.DurationVar(&b.slice, "slice", 2*time.Second, "duration of one measurement of speed")
	flag.DurationVar(&b.outage, "outage", time.Minute, "time without shoald")
	flag.BoolVar(&b.realTime, "real-time", false, "prevent preemption, for steadier instruction counts in the VM")
	before := flag.String("before", "", "another shoald, which speed and remote measure on a second lab")
	beforeSubnet := flag.String("before-subnet", "10.79.1.0/24", "an unused /24 for the second lab")
	selectionFlag(&b.peers, "peers", peers, func(p peer) string { return p.name })
	selectionFlag(&b.loads, "loads", loads, func(l workload) string { return l.name })
	measurements, err := harness.ParseFlags(&config, []harness.Measurement{
		{Name: "speed", Run: func(ctx context.Context) error { return b.compareSpeed(ctx, "h1") }},
		{Name: "remote", Run: func(ctx context.Context) error { return b.compareSpeed(ctx, "h2") }},
		{Name: "features", Run: b.compareFeatures},
		{Name: "updates", Run: b.compareUpdates},
		{Name: "outage", Run: b.stopDaemons},
		{Name: "certificates", Run: b.orderCertificates},
		{Name: "names", Run: b.addNames},
		{Name: "testssl", Run: b.runTestSSL},
	})
	if err != nil {
		return err
	}
	if min(b.rounds, b.updates, b.concurrency/streams) < 1 || b.slice < 100*time.Millisecond {
		return errors.New("all numbers must be at least 1, -concurrency at least 8, and -slice at least 100ms")
	}
	if b.programs, err = filepath.Abs(b.programs); err != nil {
		return err
	}
	if *before != "" {
		b.before = config
		b.before.Prefix, b.before.Dir, b.before.Subnet = "web0", config.Dir+"0", *beforeSubnet
		if b.before.Shoald, err = filepath.Abs(*before); err != nil {
			return err
		}
	}
	b.shoald, b.files = config.Shoald, filepath.Join(config.Dir, "files")
	return harness.RunEach(ctx, config, measurements, b.prepare)
}

// selectionFlag defines a flag that selects elements of all by name. The default is all elements.
func selectionFlag[T any](selected *[]T, flagName string, all []T, nameOf func(T) string) {
	var names []string
	for _, element := range all {
		names = append(names, strings.ToLower(nameOf(element)))
	}
	*selected = all
	choices := strings.Join(names, ",")
	flag.Func(flagName, "the "+flagName+" of speed and remote (default "+choices+")", func(list string) error {
		*selected = nil
		for _, name := range strings.FieldsFunc(strings.ToLower(list), func(r rune) bool { return r == ',' }) {
			i := slices.Index(names, name)
			if i < 0 {
				return fmt.Errorf("unknown name %q: use %s", name, choices)
			}
			*selected = append(*selected, all[i])
		}
		return nil
	})
}
