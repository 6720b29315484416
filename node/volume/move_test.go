package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/api/validate"
)

func (b *bench) restrict(r Restriction) { b.cfg.Restriction = func(string) Restriction { return r } }

func TestInventory(t *testing.T) {
	b := newBench(t)
	changes := 0
	b.cfg.InventoryChanged = func() { changes++ }
	for name, opts := range map[string]map[string]string{
		"plain": nil, "bind": options("type", "none", "o", "bind", "device", t.TempDir()),
		"nfs":   options("type", "nfs", "o", "addr=192.0.2.1", "device", ":/export"),
		"tmpfs": options("type", "tmpfs", "device", "tmpfs"),
	} {
		_, err := b.Create(t.Context(), Spec{Name: name, Options: opts})
		b.must(err)
		b.Inventory() // the next change must invalidate the cache
	}
	b.use(on("plain", "c1"))
	if changes != 4 {
		t.Errorf("%d changes were announced for 4 volumes", changes)
	}
	b.use(on("", "c2"))
	b.must(b.Remove(t.Context(), "tmpfs", false))
	if got := fmt.Sprint(b.Inventory().Local, b.Inventory().Shared); got != "[bind plain] [nfs]" {
		t.Error(got)
	}
}

// The managers reject a report above their limits, and the node would then count as down.
func TestLargeInventoryFitsIntoAReport(t *testing.T) {
	for _, length := range []int{10, 255} {
		b := newBench(t)
		for i := range 5000 {
			name := fmt.Sprintf("%0*d", length, i)
			b.setRecord(name, &record{Name: name, Driver: api.LocalVolumeDriver})
		}
		b.setRecord("bell\a", &record{Name: "bell\a", Driver: "plugin"})
		inventory := b.Inventory()
		b.must(errors.Join(validate.Reported("volumes", inventory), validate.ReportedSize("volumes", inventory)))
		if !inventory.Truncated {
			t.Errorf("%d of 5000 names are listed as complete", len(inventory.Local))
		}
	}
}

func TestBoundVolumeIsNeitherPrunedNorCreated(t *testing.T) {
	b := newBench(t)
	b.restrict(Restriction{Bound: true})
	_, err := b.Mount(t.Context(), on("data", "c1"))
	b.refused(err, api.Conflict, "is bound to this node but is missing")
	b.refused(b.Refer(t.Context(), Spec{Name: "data"}, "c1", "/data"), api.Conflict, "is missing")
	_, err = b.Create(t.Context(), Spec{Name: "data"})
	b.must(err)
	if names, _, err := b.Prune(t.Context(), func(Volume) bool { return true }); err != nil || len(names) > 0 {
		t.Errorf("pruned %q: %v", names, err)
	}
	b.must(os.RemoveAll(filepath.Join(b.dir, "data")))
	_, err = b.Mount(t.Context(), on("data", "c1"))
	b.refused(err, api.Conflict, "is missing")
}

func TestSourceOfAMove(t *testing.T) {
	const old = "data" + api.OldCopyMark + "1"
	b, task := newBench(t), on("data", "c1")
	b.must(os.WriteFile(filepath.Join(b.use(task), "file"), []byte("content"), 0o600))
	b.restrict(Restriction{Locked: true})
	_, err := b.Mount(t.Context(), on("data", "c2"))
	b.refused(err, api.Conflict, "is being moved")
	if err := b.Freeze(t.Context(), "data", "m1"); !errors.Is(err, ErrMounted) {
		t.Fatalf("a mounted volume: %v", err)
	}
	b.must(errors.Join(b.Unmount(t.Context(), task.Task), b.Release(t.Context(), "c1", true)))
	b.refused(b.Remove(t.Context(), "data", true), api.Conflict, "is being moved")
	b.must(b.Freeze(t.Context(), "data", "m1"))

	// The move is aborted, and a task writes again. A restored snapshot must not rename the volume now.
	b.open()
	b.use(task)
	b.must(b.RenameMarked(t.Context(), "data", "m1", old))
	if !b.Has("data") || b.Has(old) {
		t.Fatal("a volume with newer data was renamed")
	}

	b.must(errors.Join(b.Unmount(t.Context(), task.Task), b.Freeze(t.Context(), "data", "m2")))
	b.open()
	for range 2 {
		b.must(b.RenameMarked(t.Context(), "data", "m2", old))
	}
	b.open()
	if got := b.Inventory().Local; !slices.Equal(got, []string{old}) || !exists(filepath.Join(b.data(old), "file")) {
		t.Errorf("volumes %q", got)
	}
	b.must(b.Remove(t.Context(), old, false))
}

func TestPowerCutDuringTheRenameOfAnOldCopy(t *testing.T) {
	const old = "data" + api.OldCopyMark + "1"
	b := newBench(t)
	_, err := b.Create(t.Context(), Spec{Name: "data", Labels: options("team", "blue")})
	b.must(errors.Join(err, b.Freeze(t.Context(), "data", "m1"), os.Rename(b.Store.dir("data"), b.Store.dir(old))))
	b.open()
	if source, err := b.OpenSource(old); err != nil || source.Labels["team"] != "blue" || b.Has("data") {
		t.Errorf("%+v, %v", source, err)
	}
}

func TestTargetOfAMove(t *testing.T) {
	b := newBench(t)
	receive := func(name string) *Incoming {
		in, err := b.Receive(name, nil, "m1")
		b.must(err)
		b.must(os.WriteFile(filepath.Join(in.Data(), "file"), nil, 0o600))
		return in
	}
	receive("interrupted")
	b.open()
	if entries, err := os.ReadDir(b.dir); err != nil || len(entries) > 0 {
		t.Errorf("after a restart: %v, %v", entries, err)
	}
	for _, name := range []string{"aborted", "used"} {
		in := receive(name)
		b.must(errors.Join(in.Install(t.Context()), in.Discard()))
	}
	late := receive("late")
	b.use(on("late", "c1"))
	b.refused(late.Install(t.Context()), api.Conflict, "already exists")
	_, err := b.Receive("../escaped", nil, "")
	b.refused(err, api.Invalid, "invalid characters")

	b.open()
	b.use(on("used", "c1"))
	for _, name := range []string{"aborted", "used", "late"} {
		b.must(b.RemoveMarked(t.Context(), name, "m1"))
	}
	if got := strings.Join(b.Inventory().Local, " "); got != "late used" || !exists(b.data("used")+"/file") {
		t.Errorf("volumes %q", got)
	}
}

func TestWhichVolumesCanBeCopied(t *testing.T) {
	b, disk := newBench(t), t.TempDir()
	for name, opts := range map[string]map[string]string{
		"migrated": options("type", "none", "o", "bind", "device", disk), "nested": nil,
		"device": options("type", "ext4", "device", "/dev/vdb"),
	} {
		_, err := b.Create(t.Context(), Spec{Name: name, Options: opts})
		b.must(err)
	}
	b.kernel.mounts = []string{disk, b.data("nested") + "/inner"}
	if source, err := b.OpenSource("migrated"); err != nil || source.Mountpoint != disk {
		t.Errorf("%+v, %v", source, err)
	}
	_, err := b.OpenSource("nested")
	b.refused(err, api.Invalid, "contains the mount point")
	_, err = b.OpenSource("device")
	b.refused(err, api.Invalid, "separate file system")
}
