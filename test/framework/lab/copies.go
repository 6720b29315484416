package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"shoal/internal/durable"
)

// SaveDisk copies the disk of a running host to a file, like the snapshot of a virtual machine.
func (l *Lab) SaveDisk(ctx context.Context, h Host, file string) error {
	if l.cfg.Disk == "" {
		return errors.New("copying a disk requires the setting Disk")
	}
	if err := run(ctx, "fsfreeze", "--freeze", h.State); err != nil {
		return err
	}
	return errors.Join(run(ctx, "cp", "--sparse=always", h.image(), file),
		run(context.WithoutCancel(ctx), "fsfreeze", "--unfreeze", h.State))
}

// ReplaceDisk gives a host a disk that SaveDisk has saved, or an empty disk if file is "". Call it after PowerCut.
func (l *Lab) ReplaceDisk(ctx context.Context, h Host, file string) error {
	if file == "" {
		return os.Remove(h.image())
	}
	return run(ctx, "cp", "--sparse=always", file, h.image())
}

// WithClone starts a machine with a copy of a host's disk and another address, calls use, and removes the machine.
func (l *Lab) WithClone(ctx context.Context, original Host, use func(clone Host) error) error {
	return l.withClone(ctx, original, func(image string) error { return l.SaveDisk(ctx, original, image) }, use)
}

// WithOldClone is like WithClone, but the machine has a disk that SaveDisk has saved earlier.
func (l *Lab) WithOldClone(ctx context.Context, original Host, file string, use func(clone Host) error) error {
	copyDisk := func(image string) error { return run(ctx, "cp", "--sparse=always", file, image) }
	return l.withClone(ctx, original, copyDisk, use)
}

func (l *Lab) withClone(
	ctx context.Context, original Host, copyDisk func(image string) error, use func(clone Host) error,
) (err error) {
	dir, number := filepath.Join(l.cfg.Dir, "clone"), l.cfg.Hosts+1
	h := Host{
		Index: number, Name: "clone", Namespace: l.cfg.Prefix + "-clone", Address: l.address(number),
		Address6: l.address6(number), NAT: Public, program: l.cfg.Upgraded[original.Name],
		Dir: dir, State: filepath.Join(dir, "disk"), Socket: filepath.Join(dir, "shoal.sock"),
	}
	if err := errors.Join(os.Mkdir(dir, 0o755), copyDisk(h.image())); err != nil {
		return fmt.Errorf("clone %s: %w", original.Name, err)
	}
	defer func() {
		ctx := context.WithoutCancel(ctx)
		err = errors.Join(err, l.PowerCut(ctx, h), l.unmount(dir), remove(dir), os.Remove(h.image()),
			script(ctx, "ip -n "+l.lan()+" link del "+h.Name, "ip netns del "+h.Namespace), removeCgroups(h.Namespace))
	}()
	if offset, set := l.clocks.Load(original.Name); set {
		l.clocks.Store(h.Name, offset)
		defer l.clocks.Delete(h.Name)
	}
	if err := errors.Join(l.makeHostNetwork(ctx, h), l.Plug(ctx, h), l.insertDisk(ctx, h)); err != nil {
		return err
	}
	if err := errors.Join(h.followInterface(), l.StartDaemon(ctx, h)); err != nil {
		return err
	}
	if err := use(h); err != nil {
		return fmt.Errorf("%w%s", err, tail(h.LogFile())) // the log is removed with the machine
	}
	return nil
}

// followInterface makes a stopped node use the address of its NIC. With a fixed address, a clone would never start.
func (h Host) followInterface() error {
	var state map[string]json.RawMessage
	path := filepath.Join(h.State, "membership.json")
	if err := durable.ReadJSON(path, &state, nil); err != nil {
		return err
	}
	state["Options"] = json.RawMessage(`{"Listen": "0.0.0.0:2377", "Advertise": "eth0"}`)
	return durable.WriteJSON(path, state)
}
