package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// shimSockets is the directory of the shims' sockets. It does not depend on containerd's configuration.
const shimSockets = "/run/containerd/s"

// hostProcesses returns the processes of a host: its daemon, its helper processes, and its containers.
func (l *Lab) hostProcesses(h Host) ([]process, error) {
	list, err := l.shims(h.Namespace)
	if err != nil {
		return nil, err
	}
	daemons, err := h.daemonProcesses()
	return append(daemons, list...), err
}

// daemonProcesses returns a host's daemon and its helper processes.
func (h Host) daemonProcesses() ([]process, error) {
	servers, err := h.helpers(resolverCommand, proxyCommand, vrrpCommand)
	if err != nil {
		return nil, err
	}
	tunnels, err := h.wireGuardProcesses()
	if err != nil {
		return nil, err
	}
	list := slices.Concat(servers, tunnels)
	if daemon, runs := readPidFile(h.pidFile()); runs {
		list = append([]process{daemon}, list...)
	}
	return list, nil
}

// The commands of shoald's helper processes.
const resolverCommand, proxyCommand, vrrpCommand = "resolver", "proxy", "vrrp"

// helpers returns the host's helper processes with one of the commands. They are found by their command line: shoald
// COMMAND DIR.
func (h Host) helpers(commands ...string) (found []process, err error) {
	all, err := processes()
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		if args := arguments(p.pid); len(args) == 3 && slices.Contains(commands, args[1]) &&
			args[2] == filepath.Join(h.Dir, "exec", args[1]) {
			found = append(found, p)
		}
	}
	return found, nil
}

func (h Host) helperPids(command string) (pids []int, err error) {
	list, err := h.helpers(command)
	for _, p := range list {
		pids = append(pids, p.pid)
	}
	return pids, err
}

// NameServerPids returns the ids of the processes that answer DNS queries of the host's tasks.
func (h Host) NameServerPids() ([]int, error) { return h.helperPids(resolverCommand) }

// ProxyPids returns the IDs of the host's HTTP proxy processes. There are several while an old process retires.
func (h Host) ProxyPids() ([]int, error) { return h.helperPids(proxyCommand) }

// VRRPPids returns the IDs of the processes that run the host's elections for floating addresses.
func (h Host) VRRPPids() ([]int, error) { return h.helperPids(vrrpCommand) }

// KillNameServer kills the processes that answer DNS queries of the host's tasks.
func (l *Lab) KillNameServer(ctx context.Context, h Host) error {
	list, err := h.helpers(resolverCommand)
	if err == nil && len(list) == 0 {
		err = fmt.Errorf("no name server runs on %s", h.Name)
	}
	if err != nil {
		return err
	}
	return killAll(ctx, list...)
}

// PowerCut sets a host's link down and kills its daemon, its shims and its tasks without a chance to shut down. If
// the host has its own disk, unsynced data is lost.
func (l *Lab) PowerCut(ctx context.Context, h Host) error {
	if err := l.stopDisk(h); err != nil {
		return err
	}
	if err := l.setLink(ctx, h, "down"); err != nil {
		return err
	}
	if err := l.killHost(ctx, h); err != nil {
		return err
	}
	return errors.Join(l.removeDisk(ctx, h), l.resetClientLink(ctx, h), h.removeTunnel(ctx))
}

// killHost kills the processes of a host, and removes the sockets of its shims.
func (l *Lab) killHost(ctx context.Context, h Host) error {
	list, listErr := l.hostProcesses(h)
	sockets := socketsOf(list)
	if err := errors.Join(listErr, killAll(ctx, list...)); err != nil {
		return err
	}
	late, err := h.daemonProcesses() // the daemon may have started a helper process after the first list was made
	return errors.Join(err, killAll(ctx, late...), removeFiles(sockets))
}

// ClearKernel removes what a real machine loses in a power cut besides its processes: its network namespaces with
// their links and rules, its eBPF objects, and its runtime directory. Call it after PowerCut. The host keeps its MAC
// address.
func (l *Lab) ClearKernel(ctx context.Context, h Host) error {
	if l.cfg.Router || l.cfg.RuntimeTmpfs {
		return errors.New("ClearKernel does not support the settings Router and RuntimeTmpfs")
	}
	out, err := h.Command(ctx, "ip", "-brief", "link", "show", "eth0").Output()
	link := strings.Fields(string(out)) // name, state, MAC address, flags
	if err != nil || len(link) < 3 {
		return errors.Join(fmt.Errorf("read the MAC address of %s from %q", h.Name, out), err)
	}
	runtime := filepath.Join(h.Dir, "exec")
	if err := errors.Join(l.unmount(runtime), remove(runtime)); err != nil {
		return err
	}
	// The kernel removes a namespace and its links in the background, so the link's name would still be taken.
	if err := script(ctx, "ip -n "+l.lan()+" link del "+h.Name, "ip netns del "+h.Namespace); err != nil {
		return err
	}
	if err := l.makeHostNetwork(ctx, h); err != nil {
		return err
	}
	return script(ctx, "ip -n "+h.Namespace+" link set eth0 address "+link[2])
}

// SignalContainerd ends the containerd of all hosts with a signal. The containers keep running.
func (l *Lab) SignalContainerd(ctx context.Context, s syscall.Signal) error {
	p, runs := readPidFile(l.containerdPidFile())
	if !runs {
		return errors.New("containerd does not run")
	}
	return endAll(ctx, s, stopTimeout, p)
}

// KillDaemon kills a host's shoald. Its tasks continue.
func (l *Lab) KillDaemon(ctx context.Context, h Host) error {
	daemon, runs := readPidFile(h.pidFile())
	if !runs {
		return fmt.Errorf("shoald does not run on %s", h.Name)
	}
	return killAll(ctx, daemon)
}

// stopTimeout is the time that a daemon may need to stop.
const stopTimeout = 20 * time.Second

// StopDaemon stops a host's shoald with SIGTERM, as an upgrade does. Its tasks continue.
func (l *Lab) StopDaemon(ctx context.Context, h Host) error {
	daemon, runs := readPidFile(h.pidFile())
	if !runs {
		return fmt.Errorf("shoald does not run on %s", h.Name)
	}
	return endAll(ctx, syscall.SIGTERM, stopTimeout, daemon)
}

// Freeze pauses every process of a host.
func (l *Lab) Freeze(h Host) error { return l.signalAll(h, syscall.SIGSTOP) }

// Thaw resumes the processes of a frozen host.
func (l *Lab) Thaw(h Host) error { return l.signalAll(h, syscall.SIGCONT) }

func (l *Lab) signalAll(h Host, s syscall.Signal) error {
	list, err := l.hostProcesses(h)
	if err != nil {
		return err
	}
	var errs []error
	for _, p := range list {
		errs = append(errs, p.signal(s))
	}
	return errors.Join(errs...)
}

// Unplug sets a host's link down.
func (l *Lab) Unplug(ctx context.Context, h Host) error { return l.setLink(ctx, h, "down") }

// Plug sets a host's link up.
func (l *Lab) Plug(ctx context.Context, h Host) error { return l.setLink(ctx, h, "up") }

// Heal sets every link up, reverts ShapeLink and LimitCPU, resumes frozen processes, starts stopped daemons and
// waits until all nodes are ready.
func (l *Lab) Heal(ctx context.Context) error {
	if err := l.startContainerd(ctx); err != nil {
		return err
	}
	for _, h := range l.Hosts() {
		if err := l.Plug(ctx, h); err != nil {
			return err
		}
		if err := errors.Join(l.Thaw(h), l.ShapeLink(ctx, h, Link{}), l.LimitCPU(h, 0)); err != nil {
			return err
		}
	}
	if l.cfg.Shoald == "" {
		return nil
	}
	if err := l.startDaemons(ctx); err != nil || l.cfg.NoCluster {
		return err
	}
	return l.Ready(ctx)
}

// socketsOf returns the sockets that a killed shim or wireguard-go leaves behind. A shim's working directory is its
// bundle, whose file "address" contains the path of the socket.
func socketsOf(list []process) []string {
	var sockets []string
	for _, p := range list {
		if socket := wireGuardSocket(p); socket != "" {
			sockets = append(sockets, socket)
		}
		raw, err := os.ReadFile(fmt.Sprintf("/proc/%d/cwd/address", p.pid))
		if err != nil {
			continue
		}
		path := strings.TrimPrefix(strings.TrimSpace(string(raw)), "unix://")
		if filepath.Dir(path) == shimSockets {
			sockets = append(sockets, path)
		}
	}
	return sockets
}

func removeFiles(paths []string) error {
	var errs []error
	for _, path := range paths {
		if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, fmt.Errorf("remove what a shim left: %w", err))
		}
	}
	return errors.Join(errs...)
}
