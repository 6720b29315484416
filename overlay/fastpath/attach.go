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

// programConfig identifies a program and its load-time constants, which bpf/maps.h documents.
type programConfig struct {
	program        string
	vni            uint32
	transitIfindex uint32
	bridgeIfindex  uint32
	vtep           netip.Addr
	vxlanPort      uint16
	isIngress      bool
	// These are set only for programs in the host's namespace.
	layer3Links [maxLayer3Links]uint32
	mesh        meshConfig
}

// attachedProgram is a program that is attached to a link.
type attachedProgram struct {
	attachment
	config    programConfig // zero if a previous process attached the program
	namespace string
}

// matches reports whether the attachment can belong to the hook. The pin name is not sufficient, because a re-created
// network namespace has links with the same indexes.
func (a attachedProgram) matches(h hook) bool {
	return a.namespace == h.namespace || a.config == programConfig{}
}

// configFor returns the program and the load-time constants for a hook.
func (dp *Datapath) configFor(h hook, host programConfig) programConfig {
	config := host
	config.program = h.program
	if h.network != nil && h.program != toWire {
		config.vni, config.mesh, config.layer3Links = toVNI(h.network.VNI), meshConfig{}, [maxLayer3Links]uint32{}
	}
	if h.program == toBridge {
		config.mesh = meshConfig{vni: host.mesh.vni, mac: host.mesh.mac}
	}
	if h.program == toTask {
		config.bridgeIfindex = uint32(dp.ifindexes[h.network.Namespace][vxlan.BridgeName])
	}
	config.isIngress = h.program == fromTask && h.network.Balancer != nil
	if h.program == fromTask || h.program == fromBridge || h.program == toBridge {
		config.transitIfindex = uint32(dp.ifindexes[h.network.Namespace][vxlan.TransitLink])
	}
	return config
}

// load loads a program with its constants, or returns the cached program.
func (dp *Datapath) load(config programConfig) (*ebpf.Program, error) {
	if p := dp.programs[config]; p != nil {
		return p, nil
	}
	spec := dp.spec.Copy()
	spec.Programs = map[string]*ebpf.ProgramSpec{config.program: spec.Programs[config.program]}
	for name, m := range dp.maps.byName() {
		spec.Maps[name].MaxEntries = m.MaxEntries()
	}
	v := spec.Variables
	err := errors.Join(v["cfg_vni"].Set(config.vni), v["cfg_transit_ifindex"].Set(config.transitIfindex),
		v["cfg_bridge_ifindex"].Set(config.bridgeIfindex), setVTEP(spec, config.vtep),
		v["cfg_vxlan_port"].Set(config.vxlanPort), v["cfg_layer3_ifindexes"].Set(config.layer3Links),
		v["cfg_is_ingress"].Set(config.isIngress), config.mesh.set(spec),
		v["cfg_can_decap_ipv6"].Set(dp.tcx)) // this requires Linux 6.3, and tcx implies 6.6
	if err != nil {
		return nil, err
	}
	all, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{MapReplacements: dp.maps.byName()})
	if err != nil {
		return nil, fmt.Errorf("load eBPF program %s: %w", config.program, err)
	}
	defer all.Close()
	dp.programs[config] = all.DetachProgram(config.program)
	return dp.programs[config], nil
}

// setVTEP sets the constants for the node's own VTEP, which is invalid on a node without overlay networks.
func setVTEP(spec *ebpf.CollectionSpec, vtep netip.Addr) error {
	switch {
	case vtep.Is4():
		return spec.Variables["cfg_vtep4"].Set(toIP4(vtep))
	case vtep.Is6():
		return errors.Join(spec.Variables["cfg_vtep6"].Set(toAddress(vtep)), spec.Variables["cfg_underlay6"].Set(true))
	}
	return nil
}

// adopt takes over the attachments that a previous process has pinned. It removes the attachments and maps of other
// layouts.
func (dp *Datapath) adopt() error {
	pins, err := filepath.Glob(filepath.Join(dp.cfg.Dir, "*", "*"))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(pins, func(pin string) bool { return filepath.Dir(pin) != dp.dir() }) {
		err = dp.handOver()
	}
	for _, pin := range pins {
		a, sameLayout := dp.findAttachment(pin), filepath.Dir(pin) == dp.dir()
		switch {
		case sameLayout && a != nil:
			dp.attached[filepath.Base(pin)] = attachedProgram{attachment: a}
		case sameLayout: // a map that openMaps has opened
		case a != nil:
			err = errors.Join(err, a.remove())
		default: // a map of another layout
			err = errors.Join(err, clearPinnedFDBs(filepath.Dir(pin)), removePin(pin))
		}
	}
	return err
}

// attach attaches this process's programs to the hooks. It attaches the prerequisites, then writes the FDB entries that
// depend on them, and then attaches the other programs. With full, it also checks for programs that were detached
// externally. It stops after limit new attachments, and leaves dp.pending set in that case.
func (dp *Datapath) attach(full bool, limit int) (changes []string, err error) {
	changes, err = dp.attachMatching(full, hook.isPrerequisite, limit)
	if err != nil || len(changes) == limit {
		return changes, err
	}
	next := dp.withoutUnattached(dp.wanted, dp.hooks)
	if err := dp.maps.add(dp.written, next); err != nil {
		return changes, err
	}
	dp.written = next
	others, err := dp.attachMatching(full, func(h hook) bool { return !h.isPrerequisite() }, limit-len(changes))
	changes = append(changes, others...)
	dp.pending = len(changes) == limit
	if err == nil && !dp.pending {
		dp.ownsPrograms = true
	}
	return changes, errors.Join(err, dp.closeUnused())
}

func (dp *Datapath) attachMatching(full bool, match func(hook) bool, limit int) (changes []string, err error) {
	for _, h := range dp.hooks {
		if !match(h) {
			continue
		}
		if len(changes) == limit {
			break
		}
		change, failed := dp.attachTo(h, full)
		if change != "" {
			changes = append(changes, change)
		}
		if failed != nil && !dp.linkDeleted(h) {
			err = errors.Join(err,
				fmt.Errorf("attach %s to link %d of namespace %q: %w", h.program, h.index, h.namespace, failed))
		}
	}
	return changes, err
}

// linkDeleted reports whether the hook's link has been deleted since the last Apply.
func (dp *Datapath) linkDeleted(h hook) bool {
	return !slices.Contains(slices.Collect(maps.Values(dp.listLinks(h.namespace))), h.index)
}

// detachUnwanted detaches the programs that belong to no hook.
func (dp *Datapath) detachUnwanted() (changes []string, err error) {
	wanted := map[string]bool{}
	for _, h := range dp.hooks {
		wanted[h.pinName()] = true
	}
	for pin, a := range dp.attached {
		if !wanted[pin] {
			delete(dp.attached, pin)
			err = errors.Join(err, a.remove())
			changes = append(changes, "fast path: detach "+pin)
		}
	}
	return changes, err
}

// closeUnused closes the loaded programs that are not attached. It keeps the program for the NICs, which
// probeConntrack may have loaded before the node has a peer or a published port.
func (dp *Datapath) closeUnused() error {
	used := map[programConfig]bool{dp.configFor(hook{program: fromWire}, dp.host): true}
	for _, a := range dp.attached {
		used[a.config] = true
	}
	var errs []error
	for config, p := range dp.programs {
		if !used[config] {
			errs = append(errs, p.Close())
			delete(dp.programs, config)
		}
	}
	return errors.Join(errs...)
}

// stop moves all traffic to the slow path by emptying the maps and detaching the programs. Either step is sufficient,
// so it returns an error only if both fail.
func (dp *Datapath) stop() error {
	dp.written, dp.pending, dp.frontendsSynced = tables{}, false, false
	// The programs must stop even if the handover fails. A connection then recovers with the client's next segment.
	_ = dp.handOver()
	if dp.maps == nil { // a previous process may have left programs
		return errors.Join(clearPinnedFDBs(filepath.Join(dp.cfg.Dir, "*")), bpffs.Remove(dp.cfg.Dir))
	}
	have, err := dp.readTables()
	if err == nil {
		err = dp.maps.remove(have, tables{})
	}
	var errs []error
	for pin, a := range dp.attached {
		if failed := a.remove(); failed != nil {
			errs = append(errs, failed)
			continue
		}
		delete(dp.attached, pin)
	}
	if err == nil || len(errs) == 0 {
		return nil
	}
	return errors.Join(append(errs, err)...)
}

// attachTo attaches the hook's program, or replaces an outdated program. change is "" if the link already had one of
// Shoal's programs.
func (dp *Datapath) attachTo(h hook, full bool) (change string, err error) {
	pin, want := h.pinName(), dp.configFor(h, dp.host)
	have, isAttached := dp.attached[pin]
	if isAttached && (!have.matches(h) || (full || have.config != want) && !have.present()) {
		delete(dp.attached, pin)
		if err := have.remove(); err != nil {
			return "", err
		}
		isAttached = false
	}
	if isAttached && have.config == want {
		return "", nil
	}
	p, err := dp.load(want)
	if err != nil {
		return "", err
	}
	if isAttached {
		err = have.Update(p)
	} else {
		have.attachment, change, err = dp.attachNew(h, p)
	}
	if err != nil {
		return "", err
	}
	dp.attached[pin] = attachedProgram{have.attachment, want, h.namespace}
	return change, nil
}
