package fastpath

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path/filepath"
	"slices"

	"github.com/cilium/ebpf"

	"shoal/overlay/bpffs"
	"shoal/overlay/vxlan"
)

// settings are a program with its constants.
type settings struct {
	program       string
	vni, shortcut uint32
	self          netip.Addr
	port          uint16
	mtu           uint32
	bridge        uint32
	ingress       bool
	mesh          mesh // of the host's own links
}

// attached is a program at a link.
type attached struct {
	attachment
	settings  settings // none if an earlier process has attached it
	namespace string
}

// fits reports whether it may be the one that the hook wants. A network's namespace that was made again has links with
// the same indexes.
func (a attached) fits(h hook) bool { return a.namespace == h.namespace || a.settings == settings{} }

// settingsOf returns the program that belongs at a hook.
func (k *Kernel) settingsOf(h hook, host settings) settings {
	s := host
	s.program = h.program
	if h.network != nil && h.program != toWire {
		s.vni, s.mesh = toVNI(h.network.VNI), mesh{}
	}
	if h.program == toTask {
		s.bridge = uint32(k.at[h.network.Namespace][vxlan.BridgeName])
	}
	s.ingress = h.program == fromTask && h.network.Balancer != nil
	if h.program == fromTask || h.program == fromBridge {
		s.shortcut = uint32(k.at[h.network.Namespace][vxlan.ShortcutLink])
		s.mtu = uint32(h.network.MTU)
	}
	return s
}

// load returns the program with its constants.
func (k *Kernel) load(s settings) (*ebpf.Program, error) {
	if p := k.programs[s]; p != nil {
		return p, nil
	}
	spec := k.spec.Copy()
	spec.Programs = map[string]*ebpf.ProgramSpec{s.program: spec.Programs[s.program]}
	err := errors.Join(spec.Variables["vni"].Set(s.vni), spec.Variables["shortcut"].Set(s.shortcut),
		setVTEP(spec, s.self), spec.Variables["port"].Set(s.port), spec.Variables["mtu"].Set(s.mtu),
		spec.Variables["bridge"].Set(s.bridge), spec.Variables["is_ingress"].Set(s.ingress), s.mesh.set(spec),
		spec.Variables["unwraps_ip6"].Set(k.tcx)) // a kernel with tcx (6.6) can do that too (6.3)
	if err != nil {
		return nil, err
	}
	all, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: k.maps.byName()})
	if err != nil {
		return nil, fmt.Errorf("load eBPF program %s: %w", s.program, err)
	}
	defer all.Close()
	k.programs[s] = all.DetachProgram(s.program)
	return k.programs[s], nil
}

// setVTEP sets the constants for the node's own VTEP, which is invalid on a node without overlay networks.
func setVTEP(spec *ebpf.CollectionSpec, self netip.Addr) error {
	switch {
	case self.Is4():
		return spec.Variables["self"].Set(toIP4(self))
	case self.Is6():
		return errors.Join(spec.Variables["self6"].Set(toAddress(self)), spec.Variables["underlay6"].Set(true))
	}
	return nil
}

// adopt finds the programs that an earlier process has attached, and detaches those of another layout.
func (k *Kernel) adopt() error {
	pins, err := filepath.Glob(filepath.Join(k.cfg.Dir, "*", "*"))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(pins, func(pin string) bool { return filepath.Dir(pin) != k.dir() }) {
		err = k.handOver()
	}
	for _, pin := range pins {
		at := k.findAttachment(pin)
		switch {
		case filepath.Dir(pin) == k.dir() && at != nil:
			k.attached[filepath.Base(pin)] = attached{attachment: at}
		case filepath.Dir(pin) == k.dir(): // a map
		case at != nil:
			err = errors.Join(err, at.remove())
		default:
			err = errors.Join(err, forgetWays(filepath.Dir(pin)), removePin(pin))
		}
	}
	return err
}

// attach makes the hooks run this process's programs: first those at shortcuts, then, after the ways that lead there
// have been written, all others. With full it looks whether somebody has detached one. It leaves some pending if most
// links have got a program that had none.
func (k *Kernel) attach(full bool, most int) (changes []string, err error) {
	changes, err = k.attachSome(full, hook.relays, most)
	if err != nil || len(changes) == most {
		return changes, err
	}
	now := k.served(k.wanted, k.hooks)
	if err := k.maps.add(k.written, now); err != nil {
		return changes, err
	}
	k.written = now
	others, err := k.attachSome(full, func(h hook) bool { return !h.relays() }, most-len(changes))
	changes = append(changes, others...)
	k.pending = len(changes) == most
	return changes, errors.Join(err, k.unload())
}

func (k *Kernel) attachSome(full bool, which func(hook) bool, most int) (changes []string, err error) {
	for _, h := range k.hooks {
		if !which(h) {
			continue
		}
		if len(changes) == most {
			break
		}
		change, failed := k.attachTo(h, full)
		if change != "" {
			changes = append(changes, change)
		}
		if failed != nil && !k.gone(h) {
			err = errors.Join(err,
				fmt.Errorf("attach %s to link %d of namespace %q: %w", h.program, h.index, h.namespace, failed))
		}
	}
	return changes, err
}

// gone reports whether the hook's link has been deleted since the last Apply.
func (k *Kernel) gone(h hook) bool {
	return !slices.Contains(slices.Collect(maps.Values(k.list(h.namespace))), h.index)
}

// detachOthers removes the programs that no hook wants.
func (k *Kernel) detachOthers() (changes []string, err error) {
	wanted := map[string]bool{}
	for _, h := range k.hooks {
		wanted[h.pin()] = true
	}
	for pin, a := range k.attached {
		if !wanted[pin] {
			delete(k.attached, pin)
			err = errors.Join(err, a.remove())
			changes = append(changes, "fast path: detach "+pin)
		}
	}
	return changes, err
}

// unload closes the programs that are at no link.
func (k *Kernel) unload() error {
	used := map[settings]bool{}
	for _, a := range k.attached {
		used[a.settings] = true
	}
	var errs []error
	for s, p := range k.programs {
		if !used[s] {
			errs = append(errs, p.Close())
			delete(k.programs, s)
		}
	}
	return errors.Join(errs...)
}

// stop makes the programs leave all frames to the kernel, by emptying their tables, and detaches them. It returns an
// error if they may still take frames.
func (k *Kernel) stop() error {
	k.written, k.pending, k.balanced = tables{}, false, false
	_ = k.handOver()   // The programs must stop in any case. The client's next segment revives a connection.
	if k.maps == nil { // an earlier process may have left programs
		return errors.Join(forgetWays(filepath.Join(k.cfg.Dir, "*")), bpffs.Remove(k.cfg.Dir))
	}
	have, err := k.readTables()
	if err == nil {
		err = k.maps.remove(have, tables{})
	}
	var errs []error
	for pin, a := range k.attached {
		if failed := a.remove(); failed != nil {
			errs = append(errs, failed)
			continue
		}
		delete(k.attached, pin)
	}
	if err == nil || len(errs) == 0 {
		return nil
	}
	return errors.Join(append(errs, err)...)
}

// attachTo makes the hook run the program that belongs there. change is "" if the link had one of Shoal's.
func (k *Kernel) attachTo(h hook, full bool) (change string, err error) {
	pin, want := h.pin(), k.settingsOf(h, k.host)
	have, there := k.attached[pin]
	if there && (!have.fits(h) || (full || have.settings != want) && !have.present()) {
		delete(k.attached, pin)
		if err := have.remove(); err != nil {
			return "", err
		}
		there = false
	}
	if there && have.settings == want {
		return "", nil
	}
	p, err := k.load(want)
	if err != nil {
		return "", err
	}
	if there {
		err = have.Update(p)
	} else {
		have.attachment, change, err = k.attachNew(h, p)
	}
	if err != nil {
		return "", err
	}
	k.attached[pin] = attached{have.attachment, want, h.namespace}
	return change, nil
}
