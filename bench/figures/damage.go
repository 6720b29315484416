package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"shoal/internal/wait"
	"shoal/test/framework/lab"
	"shoal/test/framework/load"
	"shoal/test/framework/testbed"
)

// repairTime is the time that damage gives a node: it compares its kernel every two seconds.
const repairTime = 4 * time.Second

// ofLink is what the name of a pin has besides the name of its program.
var ofLink = regexp.MustCompile(`^((?:from|to)_[a-z]+)_.*`)

// damage detaches the programs of one host's data path, one kind after the other, and empties each of their maps.
// Meanwhile clients use a service from outside and from a task on every host. The host must repair each by itself.
func damage(ctx context.Context, l *lab.Lab, victim lab.Host) error {
	s, err := testbed.Open(ctx, l, stoppedReplicas)
	if s != nil {
		defer s.Close(ctx)
	}
	if err != nil {
		return err
	}
	if err := askOnceAnswered(ctx, s, s.Routes("", load.Asker)); err != nil {
		return err
	}
	defer s.Prober.Stop()
	pins, err := filepath.Glob(filepath.Join(victim.Dir, "exec", "fastpath", "*", "*"))
	if err != nil || len(pins) == 0 {
		return errors.Join(err, fmt.Errorf("%s does not have the data path ebpf", victim.Name))
	}
	kinds := map[string][]string{}
	for _, pin := range pins {
		name := ofLink.ReplaceAllString(filepath.Base(pin), "$1")
		kinds[name] = append(kinds[name], pin)
	}
	for _, name := range slices.Sorted(maps.Keys(kinds)) {
		if err := damageOne(ctx, s, name, kinds[name]); err != nil {
			return err
		}
	}
	s.Prober.Stop()
	return testbed.Account(s.Prober)
}

// damageOne damages what the pins keep, and prints what that costs.
func damageOne(ctx context.Context, s *testbed.Testbed, name string, pins []string) error {
	began, removed := time.Now(), 0
	for _, pin := range pins {
		n, err := detachOrEmpty(pin)
		if removed += n; err != nil {
			return fmt.Errorf("damage %s: %w", pin, err)
		}
	}
	if removed == 0 {
		return nil
	}
	if err := errors.Join(wait.Sleep(ctx, repairTime), s.Prober.WaitEnded(ctx, time.Now())); err != nil {
		return err
	}
	got := load.Measure(s.Prober.Samples(), began, began.Add(repairTime), time.Now()).During
	fmt.Printf("%-14s %3d removed: %d of %d requests lost\n", name, removed, len(got.Failures), got.Requests)
	return nil
}

// detachOrEmpty detaches the program of a pin, or deletes the entries of its map, and returns how many went. It leaves
// arrays and ring buffers alone, and programs that a kernel before Linux 6.6 keeps in filters.
func detachOrEmpty(pin string) (removed int, err error) {
	if l, err := link.LoadPinnedLink(pin, nil); err == nil {
		return 1, errors.Join(l.Detach(), l.Close())
	}
	m, err := ebpf.LoadPinnedMap(pin, nil)
	if err != nil {
		return 0, nil
	}
	defer m.Close()
	if m.Type() == ebpf.Array || m.Type() == ebpf.PerCPUArray || m.Type() == ebpf.RingBuf {
		return 0, nil
	}
	for ; removed < int(m.MaxEntries()); removed++ { // programs may add entries meanwhile
		key, err := m.NextKeyBytes(nil)
		if key == nil {
			return removed, err
		}
		if err := m.Delete(key); err != nil {
			return removed, err
		}
	}
	return removed, nil
}
