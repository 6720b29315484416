package resolver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"sync"

	"golang.org/x/sys/unix"

	"shoal/dns/resolvconf"
	"shoal/dns/zone"
	"shoal/node/sidecar"
	"shoal/overlay/netns"
)

// Config of a Client. Every field is required.
type Config struct {
	// Dir is the directory of the processes' sockets. Nothing else may use it.
	Dir string
	// Program is the path of the executable. It is started with Command and Dir as arguments.
	Program string
	// ResolvConf is the path of the host's resolv.conf.
	ResolvConf string
	Logger     *slog.Logger
}

// Client is the daemon's end of the connection. Its methods are safe for concurrent use.
type Client struct {
	logger *slog.Logger

	mu      sync.Mutex
	process *sidecar.Supervisor
	tasks   map[string]*task
	model   zone.Model // the names that the process has
}

// task is a task with the daemon's copies of its sockets.
type task struct {
	Task
	fds  [socketsOfTask]int
	port uint16
	at   netns.ID
}

// Start connects to the process that an earlier daemon left, or starts one.
func Start(cfg Config) (*Client, error) {
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the DNS server's directory: %w", err)
	}
	c := &Client{logger: cfg.Logger, tasks: map[string]*task{}}
	c.process = sidecar.New(sidecar.Config{
		Dir: cfg.Dir, Program: cfg.Program, Command: Command, Protocol: protocol, ReleaseTimeout: drainTimeout,
		Hello: request{Op: sidecar.OpHello, Machine: cfg.ResolvConf}, Handover: c, Lock: &c.mu, Logger: cfg.Logger,
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	return c, c.process.Connect()
}

// Serve opens the name server in a task's namespace, where the loopback link must be up, and returns its port on
// 127.0.0.11. The port stays the same as long as the namespace exists. Repeating the call is cheap.
func (c *Client) Serve(_ context.Context, desired Task) (port uint16, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	at, there := netns.Identify(desired.Namespace)
	if !there {
		return 0, fmt.Errorf("start the DNS server for task %s: namespace %s does not exist", desired.ID,
			desired.Namespace)
	}
	t := c.tasks[desired.ID]
	if t != nil && t.at == at {
		if reflect.DeepEqual(t.Task, desired) {
			return t.port, nil
		}
		if _, err = c.call(request{Op: opServe, Task: &desired}); err == nil {
			t.Task = desired
		}
		return t.port, err
	}
	if t != nil {
		t.close()
		delete(c.tasks, desired.ID)
	}
	if t, err = open(desired, at); err != nil {
		return 0, fmt.Errorf("start the DNS server for task %s: %w", desired.ID, err)
	}
	if _, err := c.call(request{Op: opServe, Task: &desired}, t.fds[:]...); err != nil {
		t.close()
		return 0, fmt.Errorf("start the DNS server for task %s: %w", desired.ID, err)
	}
	c.tasks[desired.ID] = t
	return t.port, nil
}

// attempts bounds the search for a port that is free for both TCP and UDP.
const attempts = 16

// open creates a task's sockets in its namespace. They are not registered with Go's poller, because the daemon never
// reads them.
func open(desired Task, at netns.ID) (*task, error) {
	t := &task{Task: desired, at: at}
	err := netns.Do(desired.Namespace, func() (err error) {
		for range attempts {
			if err = t.listen(); !errors.Is(err, unix.EADDRINUSE) {
				return err
			}
		}
		return err
	})
	return t, err
}

// listen binds a free port for TCP, and then the same port for UDP.
func (t *task) listen() (err error) {
	const flags = unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
	t.fds = [socketsOfTask]int{-1, -1}
	defer func() {
		if err != nil {
			t.close()
		}
	}()
	if t.fds[1], err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|flags, 0); err != nil {
		return fmt.Errorf("create a socket: %w", err)
	}
	if err = loopbackIsUp(t.fds[1]); err != nil {
		return err
	}
	at := unix.SockaddrInet4{Addr: resolvconf.NameServer.As4()}
	if err = unix.Bind(t.fds[1], &at); err != nil {
		return fmt.Errorf("bind to %s: %w", resolvconf.NameServer, err)
	}
	if err = unix.Listen(t.fds[1], unix.SOMAXCONN); err != nil {
		return fmt.Errorf("listen on %s: %w", resolvconf.NameServer, err)
	}
	if t.port, err = portOf(t.fds[1]); err != nil {
		return err
	}
	at.Port = int(t.port)
	if t.fds[0], err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|flags, 0); err != nil {
		return fmt.Errorf("create a socket: %w", err)
	}
	if err = unix.Bind(t.fds[0], &at); err != nil {
		return fmt.Errorf("bind to %s port %d: %w", resolvconf.NameServer, t.port, err)
	}
	return nil
}

// loopbackIsUp returns an error if the namespace's loopback link is down. The kernel has no local addresses then,
// takes any address for a broadcast address, and binds to it all the same: answers would have another source address
// than the question's destination.
func loopbackIsUp(fd int) error {
	link, err := unix.NewIfreq("lo")
	if err == nil {
		err = unix.IoctlIfreq(fd, unix.SIOCGIFFLAGS, link)
	}
	if err != nil {
		return fmt.Errorf("read the loopback interface's flags: %w", err)
	}
	if link.Uint16()&unix.IFF_UP == 0 {
		return errors.New("the loopback interface is down")
	}
	return nil
}

func portOf(fd int) (uint16, error) {
	at, err := unix.Getsockname(fd)
	if err != nil {
		return 0, fmt.Errorf("read the socket's port: %w", err)
	}
	four, ok := at.(*unix.SockaddrInet4)
	if !ok {
		return 0, fmt.Errorf("unexpected socket address type %T", at)
	}
	return uint16(four.Port), nil
}

func (t *task) close() {
	for i, fd := range t.fds {
		if fd >= 0 {
			unix.Close(fd)
		}
		t.fds[i] = -1
	}
}

// Drop closes a task's name server. A missing one is no error.
func (c *Client) Drop(_ context.Context, id string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.tasks[id]; t != nil {
		t.close()
		delete(c.tasks, id)
	}
	_, err := c.call(request{Op: opDrop, ID: id})
	return err
}

// SetNames replaces the names that tasks can look up. It sends only the differences.
func (c *Client) SetNames(_ context.Context, m zone.Model) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	err := c.sendNames(m)
	for range 2 {
		if err == nil || c.process.Current() != nil {
			break
		}
		if err = c.process.Connect(); err == nil { // Connect has set c.model to the names of the new process
			err = c.sendNames(m)
		}
	}
	return err
}

// partServices bounds the services in one message.
const partServices = 128

// sendNames sends the difference between the process's names and the model.
func (c *Client) sendNames(m zone.Model) error {
	if err := c.process.Connect(); err != nil {
		return err
	}
	changes := zone.Diff(c.model, m)
	if len(changes) == 0 {
		c.model = m
		return nil
	}
	parts := split(changes)
	for i, part := range parts {
		var out reply
		r := request{Op: opNames, Changes: part, More: i < len(parts)-1}
		err := c.process.CallCurrent(r, &out)
		if err := callError(r, out, err); err != nil {
			return err
		}
	}
	c.model = m
	return nil
}

// split divides changes into messages that the process handles quickly.
func split(changes []zone.Change) (parts [][]zone.Change) {
	room := 0
	add := func(c zone.Change) {
		cost := 1 + len(c.Set) + len(c.Remove)
		if room < cost {
			parts, room = append(parts, nil), partServices+cost
		}
		room -= cost
		parts[len(parts)-1] = append(parts[len(parts)-1], c)
	}
	for _, c := range changes {
		for len(c.Set) > partServices {
			first := c
			first.Set, first.Remove = c.Set[:partServices], nil
			add(first)
			c.Set, c.ReplaceAll = c.Set[partServices:], false
		}
		add(c)
	}
	return parts
}

// Lookups returns the names that resolved to the addresses for a restricted task, and the names that were denied since
// the previous call.
func (c *Client) Lookups(_ context.Context, taskID string, addrs []netip.Addr) (Lookups, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.call(request{Op: opLookups, ID: taskID, Addrs: addrs})
	return r.Lookups, err
}

// Counts returns the process's counters since its start.
func (c *Client) Counts(context.Context) (Counts, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, err := c.call(request{Op: opCount})
	if err != nil || r.Counts == nil {
		return Counts{}, err
	}
	return *r.Counts, nil
}

// Pid returns the process id, 0 if there is no process.
func (c *Client) Pid() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.process.Current() == nil {
		return 0
	}
	return c.process.Current().Pid
}

// Close disconnects from the process, which keeps running until the next daemon adopts it.
func (c *Client) Close() {
	c.process.Close()
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, t := range c.tasks {
		t.close()
		delete(c.tasks, id)
	}
}

// Quit ends the process and removes its directory.
func (c *Client) Quit() error {
	defer c.Close()
	return c.process.Quit()
}
