package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"shoal/bench/stats"
	"shoal/control/api"
	"shoal/internal/wait"
)

const (
	// photoBytes is the size of each file in the volume of standbyLibrary.
	photoBytes = 4 << 20
	// counterRules count the IP packets of the connections that the target opens to the source's gossip port. They
	// include gossip's own connections, which are rare.
	counterRules = `table ip bench {
	counter rounds {}
	chain out { type filter hook output priority 0; ip daddr %[1]s tcp dport %[2]d counter name rounds; }
	chain in { type filter hook input priority 0; ip saddr %[1]s tcp sport %[2]d counter name rounds; }
}`
)

// standbyLibrary measures the disk space and the traffic of a copy of 10 GiB of files that never change.
func (b *bench) standbyLibrary(ctx context.Context) error {
	files, v := max(1, 10<<30/photoBytes/b.shrink), b.newVolume("library")
	fmt.Printf("%d files of %d bytes\n", files, photoBytes)
	if err := b.startLibrary(ctx, v, files); err != nil {
		return err
	}
	var idle, added []float64
	for i := range b.rounds {
		bytes, err := v.roundTraffic(ctx)
		if err != nil {
			return err
		}
		idle = append(idle, bytes/1000)
		if err := addPhotos(v, i); err != nil {
			return err
		}
		total := 0.0
		for range 3 { // each generation receives the files, and then a round finds no change
			if bytes, err = v.roundTraffic(ctx); err != nil {
				return err
			}
			total += bytes
		}
		added = append(added, total/(newPhotos*photoBytes))
	}
	original, err := diskUsage(ctx, v.data())
	if err != nil {
		return err
	}
	copied, err := diskUsage(ctx, filepath.Join(v.target.State, "volumes", ".standby"))
	if err == nil {
		fmt.Printf("  disk space: %.3f times the volume\n  idle round: %s\n  new files: %s\n", copied/original,
			stats.Summary("%.1f", " kB", idle), stats.Summary("%.3f", " times their size", added))
	}
	return err
}

func (b *bench) startLibrary(ctx context.Context, v *volume, files int) error {
	if err := v.target.LoadImage(ctx, b.image); err != nil {
		return err
	}
	if err := v.create(ctx, files, photoBytes); err != nil {
		return err
	}
	if err := b.serve(ctx, v, "sleep infinity"); err != nil {
		return err
	}
	nft := v.target.Command(ctx, "nft", "-f", "-")
	nft.Stdin = strings.NewReader(fmt.Sprintf(counterRules, v.host.Address, api.DefaultGossipPort))
	if out, err := nft.CombinedOutput(); err != nil {
		return fmt.Errorf("add the counter: %w: %s", err, out)
	}
	return v.enableStandby(ctx)
}

// newPhotos is the number of files that addPhotos creates.
const newPhotos = 10

func addPhotos(v *volume, batch int) error {
	random, photo := rand.NewChaCha8([32]byte{1, byte(batch)}), make([]byte, photoBytes)
	for i := range newPhotos {
		if _, err := io.ReadFull(random, photo); err != nil {
			return err
		}
		if err := os.WriteFile(fmt.Sprintf("%s/new-%d-%d", v.data(), batch, i), photo, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// roundTraffic runs a round, and returns its bytes in both directions.
func (v *volume) roundTraffic(ctx context.Context) (float64, error) {
	if err := wait.Sleep(ctx, 3*time.Second); err != nil { // the source does not trust newer timestamps
		return 0, err
	}
	if _, err := v.resetCounter(ctx); err != nil {
		return 0, err
	}
	if _, _, err := v.round(ctx); err != nil {
		return 0, err
	}
	return v.resetCounter(ctx)
}

func (v *volume) resetCounter(ctx context.Context) (bytes float64, _ error) {
	out, err := v.target.Command(ctx, "nft", "reset", "counter", "ip", "bench", "rounds").Output()
	if _, rest, _ := strings.Cut(string(out), " bytes "); err == nil {
		_, err = fmt.Sscan(rest, &bytes)
	}
	return bytes, err
}

// diskUsage counts a file with several hard links once.
func diskUsage(ctx context.Context, dir string) (kib float64, _ error) {
	out, err := exec.CommandContext(ctx, "du", "-sk", dir).Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &kib)
	}
	return kib, err
}
