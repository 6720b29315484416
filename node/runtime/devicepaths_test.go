package runtime

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDeviceInventoryScansOnlyAfterChanges(t *testing.T) {
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	inventory := &DeviceInventory{Dir: dir}
	for range 200 {
		parent := filepath.Join(dir, []string{"", "bus", "bus/usb"}[random.IntN(3)])
		path := filepath.Join(parent, fmt.Sprint("tty", random.IntN(3)))
		switch random.IntN(4) { // an operation on a missing or existing path changes nothing
		case 0:
			_ = os.RemoveAll(filepath.Join(dir, "bus"))
		case 1:
			_ = os.Rename(path, filepath.Join(dir, "renamed"))
		default:
			_ = os.MkdirAll(parent, 0o700)
			_ = os.Symlink(os.DevNull, path)
		}
		got := slices.Sorted(slices.Values(inventory.Paths()))
		want := FindDevices(dir, func(string) bool { return true })
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Fatalf("the inventory is %q, want %q", got, want)
		}
		scanned := inventory.scanned
		if inventory.Paths(); inventory.scanned != scanned {
			t.Fatal("an unchanged directory was scanned again")
		}
	}
}
