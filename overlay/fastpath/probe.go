package fastpath

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"shoal/overlay/bpffs"
)

// ErrMissing is wrapped by the errors of Probe.
var ErrMissing = errors.New("this kernel does not support the eBPF fast path")

// Probe returns nil, or why this kernel cannot do what a Kernel needs. It loads each program.
func Probe(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	parent, err := os.MkdirTemp("", "shoal-probe-")
	if err != nil {
		return fmt.Errorf("probe the eBPF fast path: %w", err)
	}
	dir := filepath.Join(parent, "bpf")
	if err := errors.Join(probe(dir), bpffs.Remove(dir), os.RemoveAll(parent)); err != nil {
		return fmt.Errorf("%w: %w", ErrMissing, err)
	}
	return nil
}

func probe(dir string) error {
	k := New(Config{Dir: dir})
	if err := k.open(); err != nil {
		return err
	}
	defer k.Close()
	for _, name := range []string{fromTask, fromGateway, fromBridge, toTask, fromWire, toWire} {
		if _, err := k.load(settings{program: name}); err != nil {
			return err
		}
	}
	return nil
}

// probeTCX returns nil if the kernel can attach programs by tcx. The program that it tries, on the loopback link,
// leaves all packets alone as long as it has no settings.
func (k *Kernel) probeTCX() error {
	p, err := k.load(settings{program: fromWire})
	if err != nil {
		return err
	}
	const loopback = 1 // its index in every namespace
	l, err := link.AttachTCX(link.TCXOptions{Interface: loopback, Program: p, Attach: ebpf.AttachTCXIngress})
	if err != nil {
		return err
	}
	return l.Close()
}
