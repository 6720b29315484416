package fastpath

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

// attachment keeps a program at a link.
type attachment interface {
	// Update replaces the program in one step.
	Update(*ebpf.Program) error
	// present reports whether the program is still there, and stays there without this process. Somebody may have
	// deleted the link or the pin.
	present() bool
	remove() error
	// Close releases what the process holds. The program goes on.
	Close() error
}

// tcxAttachment is for kernels with tcx (Linux 6.6). The pin keeps the program at the link.
type tcxAttachment struct {
	link.Link
	pin string
}

func (p tcxAttachment) present() bool {
	info, err := p.Info()
	if err != nil || !exists(p.pin) {
		return false
	}
	tcx := info.TCX()
	return tcx != nil && tcx.Ifindex != 0
}

func (p tcxAttachment) remove() error { return errors.Join(p.Close(), removePin(p.pin)) }

// filterAttachment is for older kernels. A filter of the link keeps the program there.
type filterAttachment struct {
	links     Links
	namespace string
	index     int
	pin       string // "" for a link that goes with the node's network
}

func (p filterAttachment) Update(program *ebpf.Program) error {
	return p.links.SetProgram(p.namespace, p.index, program.FD())
}

func (p filterAttachment) present() bool {
	id, err := p.links.Program(p.namespace, p.index)
	return err == nil && id != 0 && (p.pin == "" || exists(p.pin))
}

func (p filterAttachment) remove() error {
	err := p.links.SetProgram(p.namespace, p.index, -1)
	if p.pin != "" {
		err = errors.Join(err, removePin(p.pin))
	}
	return err
}

func (filterAttachment) Close() error { return nil }

// attachNew attaches a program to a link at which this process has none. change is "" if an earlier process had.
func (k *Kernel) attachNew(h hook, p *ebpf.Program) (_ attachment, change string, err error) {
	pin := filepath.Join(k.dir(), h.pin())
	change = "fast path: attach " + h.pin()
	if k.tcx {
		var l link.Link
		err := k.inNamespace(h.namespace, func() (err error) {
			l, err = link.AttachTCX(link.TCXOptions{Interface: h.index, Program: p, Attach: ebpf.AttachTCXIngress})
			return err
		})
		if err != nil {
			return nil, "", err
		}
		if err := l.Pin(pin); err != nil {
			return nil, "", errors.Join(err, l.Close())
		}
		return tcxAttachment{l, pin}, change, nil
	}
	f := filterAttachment{links: k.cfg.Links, namespace: h.namespace, index: h.index}
	if h.program == fromWire {
		f.pin = pin
		if err := k.noteCard(p, pin); err != nil {
			return nil, "", err
		}
	}
	if f.present() {
		change = ""
	}
	return f, change, f.Update(p)
}

// noteCard pins the program at a network card, which stays when the node's own links go. So a later process finds out
// that it has to remove it.
func (k *Kernel) noteCard(p *ebpf.Program, pin string) error {
	if exists(pin) {
		return nil
	}
	own, err := p.Clone()
	if err != nil {
		return err
	}
	return errors.Join(own.Pin(pin), own.Close())
}

// findAttachment returns what an earlier process has pinned to keep a program attached, nil if the pin is a map's.
func (k *Kernel) findAttachment(pin string) attachment {
	if l, err := link.LoadPinnedLink(pin, nil); err == nil {
		return tcxAttachment{l, pin}
	}
	name, number, _ := strings.Cut(filepath.Base(pin), "_host_")
	if index, err := strconv.Atoi(number); err == nil && name == fromWire {
		return filterAttachment{k.cfg.Links, "", index, pin}
	}
	return nil
}

func removePin(pin string) error {
	if err := os.Remove(pin); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
