package sim

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"shoal/test/framework/lab"
	"shoal/test/framework/need"
	"shoal/test/soak"
	"shoal/test/soak/edits"
)

var diskCount = flag.Int("edits.disks", 0, "number of generated sequences with old, cloned and full disks")

// diskSteps are the sequences that run by default. The seed 130 selects the worker that stores the volumes.
const diskSteps = `
	save-image:130,rounds:1,restore-image:130,rounds:1,follow-status:1,rounds:1
	save-images:1,rounds:1,restore-source:1,follow-status:1,rounds:1,restore-source:1,follow-status:1,rounds:1
	save-image:414,rounds:1,save-image:130,rounds:1,restore-source:1,follow-status:1,` +
	`restore-source:1,restore-image:993,follow-status:1,rounds:1
	fill-inbox:1,rounds:1,empty-inbox:1,rounds:1,empty-data:1,rounds:1
	grow:509,rounds:1,fill-disk:274,free-disk:1,rounds:1
	single-server:896,grow:38,fill-inbox:967,rounds:793,empty-inbox:344,fill-disk:484,free-disk:1,rounds:1
	save-image:130,rounds:1,clone-slow:130,clone-manager:1`

// TestDisksKeepTheNewestData runs the disk steps of test/soak/edits on fake nodes with real disks.
func TestDisksKeepTheNewestData(t *testing.T) {
	need.Feature(t, "simulation", requested())
	dir := t.TempDir()
	need.Root(t)
	need.Feature(t, "ext4", lab.HaveDisk("ext4"))
	first, sequences := seed(t), edits.Parse(t, diskSteps)
	t.Logf("SHOAL_SIM_SEED=%d", first)
	for i := range uint64(*diskCount) {
		sequences = append(sequences, edits.GenerateDisks(first<<32+i))
	}
	search := edits.Search{Clusters: cap(subnets) / 2, Stacks: 1,
		WithCluster: func(use func(*edits.Cluster) error) error { return withEditsCluster(t, dir, true, use) }}
	search.Run(t, func() (batch [][]soak.Step) {
		if len(sequences) > 0 {
			batch, sequences = sequences[:1], sequences[1:]
		}
		return batch
	})
}

func runCommand(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", args, err, out)
	}
	return nil
}

// insertDisk mounts a copy of an image at dir, or an empty disk if image is "". Unlike a copy of the files, an image
// keeps the inode numbers and the times of creation.
func insertDisk(ctx context.Context, dir, image string) error {
	create := []string{"cp", "--sparse=always", image, dir + ".img"}
	if image == "" {
		create = []string{"mkfs.ext4", "-q", "-b", "4096", dir + ".img", fmt.Sprint(edits.DiskSize>>10, "k")}
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), runCommand(ctx, create...)); err != nil {
		return err
	}
	return runCommand(ctx, "mount", "-o", "loop", dir+".img", dir)
}

func removeDisk(dir string) error {
	return errors.Join(syscall.Unmount(dir, syscall.MNT_DETACH), os.Remove(dir+".img"))
}

// fakeMachines implements edits.Machines.
type fakeMachines struct{ *Cluster }

func (m fakeMachines) SaveDisk(ctx context.Context, host int, image string) error {
	m.watch.expectReuse(m.hosts[host])
	// One process freezes and thaws the disk. The daemons in this process block while they write to it.
	const script = `fsfreeze --freeze "$0" || exit; cp --sparse=always "$0.img" "$1"; s=$?; fsfreeze -u "$0" && exit $s`
	return runCommand(context.WithoutCancel(ctx), "sh", "-c", script, m.hosts[host].stateDir(), image)
}

func (m fakeMachines) RestoreDisk(ctx context.Context, host int, image string) error {
	h := m.hosts[host]
	h.PowerCut()
	if err := errors.Join(removeDisk(h.stateDir()), insertDisk(ctx, h.stateDir(), image)); err != nil {
		return err
	}
	return h.Start()
}

func (m fakeMachines) WithClone(ctx context.Context, _ int, image string, use func(lab.Host) error) error {
	h, err := m.cloneWith(func(dir string) error { return insertDisk(ctx, dir, image) })
	if err != nil {
		return err
	}
	if err = h.Start(); err == nil {
		err = use(h.api())
	}
	h.PowerCut()
	return errors.Join(err, removeDisk(h.stateDir()))
}

func (m fakeMachines) SetDelay(_ context.Context, host int, delay time.Duration) error {
	m.underlay.SetDelay(m.hosts[host].addr, delay)
	return nil
}

func (m fakeMachines) StopDaemon(_ context.Context, host int) error { return m.hosts[host].Stop() }
