package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/access"
	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/rpc"
	"shoal/internal/connlimit"
	"shoal/internal/wait"
)

// A manager behind NAT admits a public machine by opening the TCP connection of the join itself. It sends a greeting
// with the host that it has dialed, padded with spaces. The machine is still the TLS client, so the join token
// authenticates both sides.
const (
	greetingPrefix = "shoal-connect/1 "
	greetingSize   = 288
	// greetingTimeout limits the connection attempt and the wait for the greeting.
	greetingTimeout = 10 * time.Second
	// connectWindow is how long a machine waits for a manager.
	connectWindow = 10 * time.Minute
)

// awaitConnect returns the first connection that starts with a greeting. Port scanners do not end the wait.
func (n *Node) awaitConnect(ctx context.Context, listen string) (_ net.Conn, host string, err error) {
	at, port, err := splitAddr(listen)
	if err != nil {
		return nil, "", api.Errorf(api.Invalid, "%s %s: %w", listenFlag, listen, err)
	}
	if !isAnyAddr(at) {
		chosen, err := chooseAddrs(AddrOptions{Listen: listen})
		if err != nil {
			return nil, "", err
		}
		at = hostOf(chosen.ListenAddr).String()
	}
	port = cmp.Or(port, api.ControlPort)
	raw, err := n.cfg.Underlay.Listen("tcp", net.JoinHostPort(at, strconv.Itoa(port)))
	if err != nil {
		return nil, "", PortError(err, uint16(port), "choose another port with "+listenFlag)
	}
	listener := connlimit.Listen(raw, connlimit.Limits{}, nil)
	defer listener.Close()
	ctx, cancel := context.WithTimeout(ctx, connectWindow)
	defer cancel()
	greeted, failed := make(chan greeting), make(chan error, 1)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				failed <- err
				return
			}
			go readGreeting(ctx, conn, greeted)
		}
	}()
	select {
	case g := <-greeted:
		// The roster of a large cluster exceeds the limit for unknown peers.
		return g.conn, g.host, g.conn.(*connlimit.Conn).Admit("manager")
	case err := <-failed:
		return nil, "", fmt.Errorf("wait for a manager: %w", err)
	case <-n.base.Done():
		return nil, "", api.Errorf(api.Unavailable, "shoald is stopping: run the command again after it has started")
	case <-ctx.Done():
		return nil, "", api.Errorf(api.Unavailable, "no manager connected within %.0f minutes: allow %d/tcp to this "+
			"machine, run the command again, and run netctl node connect on a manager", connectWindow.Minutes(), port)
	}
}

type greeting struct {
	conn net.Conn
	host string
}

func readGreeting(ctx context.Context, conn net.Conn, into chan<- greeting) {
	timeout := time.AfterFunc(greetingTimeout, func() { conn.Close() })
	text := make([]byte, greetingSize)
	_, readErr := io.ReadFull(conn, text)
	inTime := timeout.Stop()
	rest, found := strings.CutPrefix(string(text), greetingPrefix)
	if host, _, err := labels.ParseEndpoint(rest); inTime && found && readErr == nil && err == nil {
		select {
		case into <- greeting{conn, host}:
			return
		case <-ctx.Done():
		}
	}
	conn.Close()
}

// dialOnce returns a function whose first call returns conn.
func dialOnce(conn net.Conn) rpc.DialFunc {
	var used atomic.Bool
	return func(context.Context, string, string) (net.Conn, error) {
		first := used.CompareAndSwap(false, true)
		if !first {
			return nil, errors.New("the manager has closed its connection")
		}
		return conn, nil
	}
}

// Connect admits the machine that is waiting in JoinTunnel at an address, and returns its node when it is ready.
func (n *Node) Connect(ctx context.Context, address string) (*api.Node, error) {
	m, mgr := n.current(), n.Manager()
	if m == nil || mgr == nil {
		return nil, api.Errorf(api.Unavailable, "This node is not a swarm manager. Run the command on a manager.")
	}
	host, port, err := labels.ParseEndpoint(address)
	if err != nil {
		return nil, api.Errorf(api.Invalid, "%w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, greetingTimeout+joinTimeout)
	defer cancel()
	nodeID, err := m.serveJoin(ctx, host, cmp.Or(port, api.ControlPort))
	if err != nil {
		for _, node := range mgr.View().Nodes() { // the command was repeated
			if node.Tunneled && node.Spec.Labels[labels.TunnelEndpoint] == host && m.reaches(node.ID) {
				return nil, fmt.Errorf("node %s is already connected at %s, and no other machine is waiting there: %w",
					node.Description.Hostname, host, err)
			}
		}
		return nil, err
	}
	if nodeID == "" {
		return nil, api.Errorf(api.Unavailable, "the machine at %s did not join: see the output of netctl swarm join "+
			"--tunnel on that machine", host)
	}
	for wait.Sleep(ctx, 50*time.Millisecond) == nil {
		node := mgr.View().Node(nodeID)
		if node == nil {
			continue
		}
		if known, _, err := labels.ParseEndpoint(node.Spec.Labels[labels.TunnelEndpoint]); err != nil || known != host {
			node = node.Copy()
			if node.Spec.Labels == nil {
				node.Spec.Labels = map[string]string{}
			}
			node.Spec.Labels[labels.TunnelEndpoint] = host
			ops := []api.Op{api.Update(node)}
			if err := access.Audit(ctx, ops, n.Propose(ctx, ops)); err != nil && api.KindOf(err) != api.OutOfSequence {
				return nil, fmt.Errorf("set the label %s: %w", labels.TunnelEndpoint, err)
			}
		} else if node.Status.State == swarm.NodeStateReady && m.reaches(nodeID) {
			return node, nil
		}
	}
	return nil, api.Errorf(api.Unavailable, "the machine at %s joined as node %s, but is not ready: allow %d/udp to "+
		"that machine, also in the provider's firewall. The cluster keeps trying", host, nodeID, api.NodeTunnelPort)
}

// serveJoin connects a waiting machine to this node's control port until the machine disconnects. It returns the ID of
// the tunnel node that the manager has served on that connection, or "".
func (m *member) serveJoin(ctx context.Context, host string, port uint16) (nodeID string, err error) {
	dialing, cancel := context.WithTimeout(ctx, greetingTimeout)
	defer cancel()
	remote, err := m.node.cfg.Underlay.Dial(dialing, "tcp", net.JoinHostPort(host, strconv.Itoa(int(port))))
	if err != nil {
		return "", api.Errorf(api.Unavailable, "%w: on that machine, allow %d/tcp and run netctl swarm join --tunnel "+
			"--token TOKEN first", err, port)
	}
	defer remote.Close()
	local, err := m.dialDirect(dialing, "tcp", m.joinState().AdvertiseAddr)
	if err != nil {
		return "", fmt.Errorf("connect to this manager's control port: %w", err)
	}
	defer local.Close()
	served := m.node.served.Watch(local.LocalAddr().String())
	ended := make(chan error, 2)
	pipe := func(to io.Writer, from io.Reader) {
		_, err := io.Copy(to, from)
		ended <- err
	}
	text := fmt.Sprintf("%-*.*s", greetingSize, greetingSize, greetingPrefix+host)
	go pipe(remote, io.MultiReader(strings.NewReader(text), local))
	go pipe(local, remote)
	select {
	case err := <-ended: // the machine may also reset the connection after it has joined
		m.node.cfg.Logger.Debug("the connection to a joining machine has ended", "host", host, "error", err)
	case <-ctx.Done():
	}
	return served(), nil
}
