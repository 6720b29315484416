package socklb

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/rlimit"

	"shoal/overlay/bpffs"
	"shoal/overlay/netns"
)

// hooks contains the loaded programs and maps of one driver.
type hooks struct {
	dir       string
	cgroup    *os.File // the root of the cgroup v2 hierarchy
	objects   bpfObjects
	ids       map[string]ebpf.ProgramID
	tableSpec *ebpf.MapSpec // of the service table of one namespace
	scans     sharedScan

	mu  sync.Mutex
	old []oldLayout // the layouts that are still in use
}

// hookTypes contains the attach type of each permanently attached program, by the program's name.
var hookTypes = map[string]ebpf.AttachType{
	"connect4": ebpf.AttachCGroupInet4Connect, "connect6": ebpf.AttachCGroupInet6Connect,
	"sendmsg4": ebpf.AttachCGroupUDP4Sendmsg, "sendmsg6": ebpf.AttachCGroupUDP6Sendmsg,
	"recvmsg4": ebpf.AttachCGroupUDP4Recvmsg, "recvmsg6": ebpf.AttachCGroupUDP6Recvmsg,
	"getpeername4": ebpf.AttachCgroupInet4GetPeername, "getpeername6": ebpf.AttachCgroupInet6GetPeername,
	"release": ebpf.AttachCgroupInetSockRelease,
}

func (h *hooks) program(name string) *ebpf.Program {
	p := &h.objects
	return map[string]*ebpf.Program{
		"connect4": p.Connect4, "connect6": p.Connect6, "sendmsg4": p.Sendmsg4, "sendmsg6": p.Sendmsg6,
		"recvmsg4": p.Recvmsg4, "recvmsg6": p.Recvmsg6, "getpeername4": p.Getpeername4, "getpeername6": p.Getpeername6,
		"release": p.Release,
	}[name]
}

// openHooks loads the programs with the maps that a previous process has pinned below dir, and replaces that process's
// programs. The programs of other layouts stay attached (see oldLayout).
func openHooks(dir, layout string) (h *hooks, err error) {
	h = &hooks{dir: filepath.Join(dir, layout)}
	if h.cgroup, err = openCgroupRoot(); err != nil {
		return nil, err
	}
	if err = bpffs.Mount(dir); err == nil {
		err = os.MkdirAll(h.dir, 0o700)
	}
	if err == nil {
		err = h.load()
	}
	if err == nil {
		_, err = h.attach()
	}
	if err == nil {
		err = h.namespaces().sweep()
	}
	if err != nil {
		return nil, errors.Join(err, h.close())
	}
	return h, nil
}

func (h *hooks) load() error {
	if err := rlimit.RemoveMemlock(); err != nil {
		return err
	}
	spec, err := loadBpf()
	if err != nil {
		return err
	}
	for _, m := range spec.Maps {
		if m.Type != ebpf.Array { // the only array is .bss, which contains unused variables
			m.Pinning = ebpf.PinByName
		}
	}
	for _, name := range meterMaps { // loading account with minimal maps only checks that the kernel accepts it
		spec.Maps[name].Pinning, spec.Maps[name].MaxEntries = ebpf.PinNone, 1
		// Earlier releases pin these maps, and create them again after a rollback.
		if err := os.Remove(filepath.Join(h.dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	h.tableSpec = spec.Maps["tables"].InnerMap
	if err := h.findOldLayouts(spec); err != nil {
		return err
	}
	err = spec.LoadAndAssign(&h.objects, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: h.dir}})
	if err != nil {
		return err
	}
	h.ids = map[string]ebpf.ProgramID{}
	for name := range hookTypes {
		info, err := h.program(name).Info()
		if err != nil {
			return err
		}
		h.ids[name], _ = info.ID()
	}
	return h.closeReusedMaps()
}

// attach attaches this process's programs, and returns how many hooks had no program. It replaces the programs of a
// previous process atomically.
func (h *hooks) attach() (added int, err error) {
	h.mu.Lock() // prevents two callers from attaching the same missing program
	defer h.mu.Unlock()
	for name, attachType := range hookTypes {
		ok, err := h.attached(name)
		if err != nil {
			return added, fmt.Errorf("inspect the eBPF hook %s: %w", name, err)
		}
		if ok {
			continue
		}
		l, err := link.AttachCgroup(link.CgroupOptions{Path: h.root(), Attach: attachType, Program: h.program(name)})
		if err != nil {
			return added, fmt.Errorf("attach the eBPF hook %s to the root cgroup: %w", name, err)
		}
		err = errors.Join(l.Pin(filepath.Join(h.dir, "link_"+name)), l.Close())
		if err != nil {
			return added, fmt.Errorf("pin the eBPF hook %s: %w", name, err)
		}
		added++
	}
	return added, nil
}

// root returns a path of the root cgroup.
func (h *hooks) root() string { return fmt.Sprintf("/proc/self/fd/%d", h.cgroup.Fd()) }

// attached reports whether the hook has a pinned link that is still attached. If so, it updates the link to this
// process's program.
func (h *hooks) attached(name string) (bool, error) {
	pin := filepath.Join(h.dir, "link_"+name)
	l, err := link.LoadPinnedLink(pin, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return false, err
	}
	if c := info.Cgroup(); c == nil || c.CgroupId == 0 {
		return false, os.Remove(pin)
	}
	if h.ids[name] == info.Program {
		return true, nil
	}
	return true, l.Update(h.program(name))
}

func (h *hooks) close() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, o := range h.old {
		o.close()
	}
	h.old = nil
	return errors.Join(h.objects.Close(), h.cgroup.Close())
}

func (h *hooks) namespaces() namespaceMaps {
	return namespaceMaps{tables: h.objects.Tables, paths: h.objects.Paths}
}

// namespaceMaps contains the maps that list the load-balanced namespaces. Their format is the same in every layout,
// apart from the inner service tables.
type namespaceMaps struct{ tables, paths *ebpf.Map }

// sweep removes the tables of deleted namespaces.
func (n namespaceMaps) sweep() error {
	var gone []uint64
	var cookie uint64
	var path bpfNetnsPath
	all := n.paths.Iterate()
	for all.Next(&cookie, &path) {
		if isGone(path.String(), cookie) {
			gone = append(gone, cookie)
		}
	}
	err := all.Err()
	for _, cookie := range gone {
		_, failed := n.remove(cookie)
		err = errors.Join(err, failed)
	}
	return err
}

// isGone reports whether the namespace at a path was deleted or replaced. A failure to read the cookie does not count,
// because the process may only have run out of file descriptors.
func isGone(path string, cookie uint64) bool {
	current, err := cookieOf(path)
	return err == nil && current != cookie || !netns.Exists(path)
}

// register records the path of a namespace. It also sweeps, so that there are never more tables than namespaces.
func (n namespaceMaps) register(cookie uint64, namespace string) error {
	path, err := toPath(namespace)
	if err != nil {
		return err
	}
	if err := n.sweep(); err != nil {
		return err
	}
	if err := n.paths.Put(cookie, path); err != nil {
		return fmt.Errorf("register network namespace %s with the socket load balancer: %w", namespace, err)
	}
	return nil
}

// remove removes the table of a namespace, and reports whether it existed.
func (n namespaceMaps) remove(cookie uint64) (existed bool, err error) {
	for _, m := range []*ebpf.Map{n.tables, n.paths} {
		err := m.Delete(cookie)
		if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return existed, fmt.Errorf("remove an eBPF service map: %w", err)
		}
		existed = existed || err == nil
	}
	return existed, nil
}

func toPath(namespace string) (p bpfNetnsPath, err error) {
	if len(namespace) >= len(p.Text) {
		return p, fmt.Errorf("the path of network namespace %s is longer than %d bytes", namespace, len(p.Text)-1)
	}
	for i := range len(namespace) {
		p.Text[i] = int8(namespace[i])
	}
	return p, nil
}

// String returns the path.
func (p bpfNetnsPath) String() string {
	var out []byte
	for _, c := range p.Text {
		if c == 0 {
			break
		}
		out = append(out, byte(c))
	}
	return string(out)
}
