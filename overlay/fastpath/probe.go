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

// Probe loads each program, and returns an error if the kernel does not support the fast path.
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
	dp := New(Config{Dir: dir})
	if err := dp.open(); err != nil {
		return err
	}
	defer dp.Close()
	for _, name := range []string{fromTask, fromGateway, fromBridge, toBridge, toTask, fromWire, toWire} {
		if _, err := dp.load(programConfig{program: name}); err != nil {
			return err
		}
	}
	return nil
}

// probeTCX returns nil if the kernel supports tcx. It briefly attaches a program to the loopback link. The program
// changes no packet.
func (dp *Datapath) probeTCX() error {
	p, err := dp.load(programConfig{program: toBridge})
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
