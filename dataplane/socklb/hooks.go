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

// hooks has the programs and maps of one driver.
type hooks struct {
	dir       string
	cgroup    *os.File // root of the hierarchy of version 2
	programs  programObjects
	ids       map[string]ebpf.ProgramID
	tableSpec *ebpf.MapSpec // the table of one namespace
	shared    sharedRead

	mu  sync.Mutex
	old []oldHooks // those that still do something
}

// hookTypes has the hook of each program, by the program's name.
var hookTypes = map[string]ebpf.AttachType{
	"connect4": ebpf.AttachCGroupInet4Connect, "connect6": ebpf.AttachCGroupInet6Connect,
	"sendmsg4": ebpf.AttachCGroupUDP4Sendmsg, "sendmsg6": ebpf.AttachCGroupUDP6Sendmsg,
	"recvmsg4": ebpf.AttachCGroupUDP4Recvmsg, "recvmsg6": ebpf.AttachCGroupUDP6Recvmsg,
	"getpeername4": ebpf.AttachCgroupInet4GetPeername, "getpeername6": ebpf.AttachCgroupInet6GetPeername,
	"release": ebpf.AttachCgroupInetSockRelease,
}

func (h *hooks) program(name string) *ebpf.Program {
	p := &h.programs
	return map[string]*ebpf.Program{
		"connect4": p.Connect4, "connect6": p.Connect6, "sendmsg4": p.Sendmsg4, "sendmsg6": p.Sendmsg6,
		"recvmsg4": p.Recvmsg4, "recvmsg6": p.Recvmsg6, "getpeername4": p.Getpeername4, "getpeername6": p.Getpeername6,
		"release": p.Release,
	}[name]
}

// openHooks loads the programs, with the maps that an earlier process has pinned below dir, and puts them in place of
// that process's programs. It leaves those of other layouts attached, see oldHooks.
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
	spec, err := loadProgram()
	if err != nil {
		return err
	}
	for _, m := range spec.Maps {
		if m.Type != ebpf.Array { // the variables of the object, which nothing uses
			m.Pinning = ebpf.PinByName
		}
	}
	h.tableSpec = spec.Maps["tables"].InnerMap
	if err := h.findOld(spec); err != nil {
		return err
	}
	err = spec.LoadAndAssign(&h.programs, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: h.dir}})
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
	return h.keepForeign()
}

// attach makes each hook run this process's program, and returns how many hooks had none. Where there is a program of
// an earlier process, one replaces the other in one step.
func (h *hooks) attach() (added int, err error) {
	h.mu.Lock() // or else two callers that miss the same program would both attach one
	defer h.mu.Unlock()
	for name, at := range hookTypes {
		is, err := h.attached(name)
		if err != nil {
			return added, fmt.Errorf("inspect the eBPF hook %s: %w", name, err)
		}
		if is {
			continue
		}
		l, err := link.AttachCgroup(link.CgroupOptions{Path: h.root(), Attach: at, Program: h.program(name)})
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

// attached makes the link that is pinned for the hook run this process's program. It returns false if there is no link,
// or if somebody has detached it.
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
	return errors.Join(h.programs.Close(), h.cgroup.Close())
}

func (h *hooks) namespaces() namespaces {
	return namespaces{tables: h.programs.Tables, paths: h.programs.Paths}
}

// namespaces has the maps of the namespaces that hooks balance. Every layout has them in the same form, apart from the
// tables themselves.
type namespaces struct{ tables, paths *ebpf.Map }

// sweep removes the tables of namespaces that are gone.
func (n namespaces) sweep() error {
	var gone []uint64
	var cookie uint64
	var path programPath
	all := n.paths.Iterate()
	for all.Next(&cookie, &path) {
		if isGone(path.String(), cookie) {
			gone = append(gone, cookie)
		}
	}
	err := all.Err()
	for _, cookie := range gone {
		_, failed := n.forget(cookie)
		err = errors.Join(err, failed)
	}
	return err
}

// isGone reports whether the path has no namespace, or another one. A namespace whose cookie cannot be read is not
// gone: the process may have too many open files.
func isGone(path string, cookie uint64) bool {
	now, err := cookieOf(path)
	return err == nil && now != cookie || !netns.Exists(path)
}

// remember notes where the namespace is, and sweeps, so that the number of tables is bounded by that of namespaces.
func (n namespaces) remember(cookie uint64, namespace string) error {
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

// forget removes the table of a namespace, and reports whether there was one.
func (n namespaces) forget(cookie uint64) (had bool, err error) {
	for _, m := range []*ebpf.Map{n.tables, n.paths} {
		err := m.Delete(cookie)
		if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return had, fmt.Errorf("remove an eBPF service map: %w", err)
		}
		had = had || err == nil
	}
	return had, nil
}

func toPath(namespace string) (p programPath, err error) {
	if len(namespace) >= len(p.Text) {
		return p, fmt.Errorf("the path of network namespace %s is longer than %d bytes", namespace, len(p.Text)-1)
	}
	for i := range len(namespace) {
		p.Text[i] = int8(namespace[i])
	}
	return p, nil
}

// String returns the path.
func (p programPath) String() string {
	var out []byte
	for _, c := range p.Text {
		if c == 0 {
			break
		}
		out = append(out, byte(c))
	}
	return string(out)
}
