// Package resolver runs the DNS server for tasks in a separate process, so that tasks can resolve names while the
// daemon is stopped, crashed or upgraded. [Main] is that process. [Client] is the daemon's side, which sends it sockets
// and DNS records. Package sidecar starts, adopts, restarts and replaces the process.
//
// The daemon opens the sockets in the tasks' network namespaces, and both processes keep them open. If one process
// exits, queries wait in the sockets. The DNS server process never receives keys, tokens, or any cluster state other
// than the DNS records and the names that restricted tasks may resolve.
//
// The server runs as the daemon's user, but receives no keys, tokens or environment variables. Only the daemon's user
// can connect to its control socket, and the server exits when that socket is deleted, unless it has no tasks and the
// daemon is still connected.
package resolver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"shoal/dataplane/netpolicy"
	"shoal/dns/server"
	"shoal/dns/zone"
	"shoal/node/sidecar"
	"shoal/overlay/netns"
)

// Command is the subcommand of shoald that runs Main. Its argument is the directory.
const Command = "resolver"

const (
	// drainTimeout is how long an ending process still answers the questions it has read, while another one serves the
	// sockets.
	drainTimeout = 5 * time.Second
	// memory is the soft memory limit in bytes, above which the garbage collector runs more often.
	memory = 64 << 20
)

type process struct {
	server  *server.Server
	machine *hostConf
	logger  *slog.Logger
	learner netpolicy.Learner

	mu      sync.Mutex
	tasks   map[string]*servedTask
	pending []zone.Change // parts of a change whose last part has not arrived yet
}

type servedTask struct {
	Task
	outbound atomic.Pointer[Outbound]
	listener *server.Listener
	udp      *net.UDPConn
	tcp      *net.TCPListener
	at       netns.ID
	// filter is nil while the task has no policy.
	filter atomic.Pointer[nameFilter]
}

// Main runs the process. See sidecar.Main.
func Main(dir string) error {
	debug.SetMemoryLimit(memory)
	debug.SetGCPercent(50)
	runtime.GOMAXPROCS(min(4, runtime.NumCPU()))
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil)).With("process", Command)
	p := &process{logger: logger, server: server.New(logger), tasks: map[string]*servedTask{}}
	p.machine = newMachine(p.server)
	return sidecar.Main(dir, p, logger)
}

// Check implements sidecar.Helper.
func (p *process) Check() {
	p.sweep()
	p.machine.reload()
	p.renew()
}

// Idle implements sidecar.Idler.
func (p *process) Idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.tasks) == 0
}

// renew keeps the resolved addresses of all restricted tasks allowed.
func (p *process) renew() {
	p.mu.Lock()
	filters := map[string]*nameFilter{}
	for id, h := range p.tasks {
		if f := h.filter.Load(); f != nil {
			filters[id] = f
		}
	}
	p.mu.Unlock()
	for id, f := range filters {
		if err := f.renewIfDue(); err != nil {
			p.logger.Warn("failed to renew the resolved addresses of a task", "task", id, "error", err)
		}
	}
}

// sweep closes the sockets of tasks whose namespace was deleted: an open socket keeps the namespace alive.
func (p *process) sweep() {
	p.mu.Lock()
	defer p.mu.Unlock()
	left := sweptTasks
	for id, h := range p.tasks {
		if at, there := netns.Identify(h.Namespace); !there || at != h.at {
			p.drop(id)
			continue
		}
		left--
		if left == 0 {
			return
		}
	}
}

// sweptTasks is the number of existing namespaces after which a sweep ends, so that its cost does not depend on the
// number of tasks. Each sweep starts at a random task, because map iteration does. The daemon normally drops a task
// before it deletes the namespace.
const sweptTasks = 8

// drop closes a task's sockets. The caller holds p.mu.
func (p *process) drop(id string) {
	h := p.tasks[id]
	if h == nil {
		return
	}
	delete(p.tasks, id)
	_ = h.listener.Shut() // Close returns the error too
	go func() {           // do not block the daemon while questions wait for other servers
		if err := h.listener.Close(); err != nil {
			p.logger.Warn("failed to close a task's DNS server", "task", id, "error", err)
		}
	}()
}

// Release implements sidecar.Helper. It stops reading from the sockets and leaves them to the next process.
func (p *process) Release() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	p.mu.Lock()
	defer p.mu.Unlock()
	var all sync.WaitGroup
	for id, h := range p.tasks {
		all.Go(func() {
			if err := h.listener.Release(ctx); err != nil {
				p.logger.Warn("failed to answer pending DNS queries before exiting", "task", id, "error", err)
			}
		})
	}
	all.Wait()
}

// Handle implements sidecar.Helper.
func (p *process) Handle(w sidecar.Conn) (quit bool, err error) {
	var r request
	fds, err := w.Receive(&r)
	if err != nil {
		sidecar.CloseAll(fds)
		return false, err
	}
	return r.Op == sidecar.OpQuit, p.handleRequest(w, r, fds)
}

// handleRequest executes one request and sends the answer.
func (p *process) handleRequest(w sidecar.Conn, r request, fds []int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out reply
	var err error
	switch r.Op {
	case sidecar.OpHello:
		p.machine.use(r.Machine)
		p.pending = nil // of an earlier daemon
		out.Hello = sidecar.NewHello(protocol)
		for _, h := range p.tasks {
			out.Tasks = append(out.Tasks, h.Task)
		}
	case sidecar.OpWatch, sidecar.OpQuit:
	case opServe:
		err = p.serve(r.Task, fds)
		fds = nil
	case opDrop:
		p.drop(r.ID)
	case opSockets:
		return p.sendSockets(w, r.ID)
	case opTable:
		out = p.table(r.From)
	case opNames:
		p.change(r.Changes, r.More)
	case opCount:
		out.Counts = &Counts{Counts: p.server.Counts(), Tasks: len(p.tasks), Names: p.server.Zone().Size()}
	case opLookups:
		if h := p.tasks[r.ID]; h != nil && h.filter.Load() != nil {
			out.Lookups = h.filter.Load().lookups(r.Addrs)
		}
	default:
		err = fmt.Errorf("unknown operation %q", r.Op)
	}
	sidecar.CloseAll(fds)
	if err != nil {
		out.Error = err.Error()
	}
	return w.Send(out)
}

// serve starts answering a task on new sockets. Without sockets it changes the task's settings.
func (p *process) serve(t *Task, fds []int) error {
	if t == nil || t.ID == "" || len(fds) != 0 && len(fds) != socketsOfTask {
		sidecar.CloseAll(fds)
		return fmt.Errorf("invalid request: %d sockets for task %+v", len(fds), t)
	}
	if h := p.tasks[t.ID]; len(fds) == 0 {
		if h == nil {
			return fmt.Errorf("no sockets for task %s", t.ID)
		}
		settings, err := h.configure(*t, &p.learner)
		if err == nil {
			h.listener.Set(settings)
		}
		return err
	}
	if len(p.tasks) == 0 {
		p.machine.reload() // Check does not run while the process is idle
	}
	p.drop(t.ID)
	h := &servedTask{}
	var there bool
	if h.at, there = netns.Identify(t.Namespace); !there {
		sidecar.CloseAll(fds)
		return fmt.Errorf("task %s has no namespace at %s", t.ID, t.Namespace)
	}
	settings, err := h.configure(*t, &p.learner)
	if err != nil {
		sidecar.CloseAll(fds)
		return err
	}
	if err := h.adopt(fds); err != nil {
		return fmt.Errorf("use the sockets of task %s: %w", t.ID, err)
	}
	h.listener = p.server.Serve(
		h.udp, h.tcp, settings, func(ctx context.Context, network, addr string) (net.Conn, error) {
			to, err := netip.ParseAddrPort(addr)
			if f := h.filter.Load(); f != nil && err == nil && f.isOutside(to.Addr().Unmap()) {
				return h.outbound.Load().dial(ctx, network, to)
			}
			return netns.Dial(ctx, t.Namespace, network, addr)
		})
	p.tasks[t.ID] = h
	return nil
}

// configure applies the task's policy, and returns the settings for its listener.
func (h *servedTask) configure(t Task, l learner) (server.Task, error) {
	settings := t.Task
	var filter *nameFilter
	if t.Policy != nil {
		filter = cmp.Or(h.filter.Load(), newNameFilter(t.ID, l))
		if err := filter.setPolicy(*t.Policy); err != nil {
			return settings, fmt.Errorf("apply the network policy of task %s: %w", t.ID, err)
		}
		settings.Filter = filter
	}
	h.Task = t
	h.outbound.Store(t.Outbound)
	h.filter.Store(filter)
	return settings, nil
}

// adopt turns the descriptors into Go connections and closes the descriptors.
func (h *servedTask) adopt(fds []int) error {
	u, t := os.NewFile(uintptr(fds[0]), "udp"), os.NewFile(uintptr(fds[1]), "tcp")
	defer u.Close()
	defer t.Close()
	packets, err := net.FilePacketConn(u)
	if err != nil {
		return err
	}
	listener, err := net.FileListener(t)
	if err != nil {
		return errors.Join(err, packets.Close())
	}
	var isUDP, isTCP bool
	h.udp, isUDP = packets.(*net.UDPConn)
	h.tcp, isTCP = listener.(*net.TCPListener)
	if !isUDP || !isTCP {
		return errors.Join(fmt.Errorf("unexpected socket types %T and %T", packets, listener), packets.Close(),
			listener.Close())
	}
	return nil
}

// sendSockets sends copies of a task's sockets, and keeps using them.
func (p *process) sendSockets(w sidecar.Conn, id string) error {
	h := p.tasks[id]
	if h == nil {
		return w.Send(reply{Error: fmt.Sprintf("task %s has no sockets", id)})
	}
	udp, err1 := h.udp.SyscallConn()
	tcp, err2 := h.tcp.SyscallConn()
	if err := errors.Join(err1, err2); err != nil {
		return w.Send(reply{Error: err.Error()})
	}
	var sent, inner error
	err := udp.Control(func(u uintptr) {
		inner = tcp.Control(func(t uintptr) { sent = w.Send(reply{}, int(u), int(t)) })
	})
	return errors.Join(err, inner, sent)
}

// partSize is the number of networks in one reply to opTable.
const partSize = 64

// table returns the next partSize networks, starting at index from.
func (p *process) table(from int) reply {
	all := p.server.Zone().Model().Networks
	from = min(max(0, from), len(all))
	to := min(from+partSize, len(all))
	return reply{Networks: all[from:to], More: to < len(all)}
}

// change collects the parts of a change, and applies them together when the last one has arrived.
func (p *process) change(parts []zone.Change, more bool) {
	p.pending = append(p.pending, parts...)
	if !more {
		p.server.SetZone(p.server.Zone().With(p.pending))
		p.pending = nil
	}
}
