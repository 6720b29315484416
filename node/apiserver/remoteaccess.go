package apiserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"shoal/control/api"
	"shoal/control/certs"
	"shoal/internal/connlimit"
	"shoal/internal/wait"
	"shoal/node/apiauth"
)

const (
	// listenerInterval is how often the node checks whether it has become a manager, and retries a port.
	listenerInterval = time.Second
	// listenerGrace lets the request that closed a listener receive its response.
	listenerGrace = time.Second
)

// managedListener serves a handler at an address that depends on the cluster's state.
type managedListener struct {
	listen  func(addr string) (net.Listener, error)
	handler http.Handler
	logger  *slog.Logger

	addr string
	stop func() // nil while nothing listens
	err  error
}

// apply listens on addr, or nowhere if addr is empty. It reports whether addr or the success of listening has changed.
func (m *managedListener) apply(addr string) (changed bool) {
	moved, failed := addr != m.addr, m.err != nil
	if moved && m.stop != nil {
		m.stop()
		m.stop = nil
	}
	m.addr, m.err = addr, nil
	if addr != "" && m.stop == nil {
		m.err = m.start()
	}
	changed = moved || failed != (m.err != nil)
	if changed && m.err != nil {
		m.logger.Error("failed to listen for API requests", "error", m.err)
	}
	return changed
}

func (m *managedListener) start() error {
	l, err := m.listen(m.addr)
	if err != nil {
		return err
	}
	open, closeAll := context.WithCancel(context.Background())
	server := newHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Closing the server does not close hijacked connections, such as those of docker exec.
		defer context.AfterFunc(open, func() { apiauth.CloseConn(r.Context()) })()
		m.handler.ServeHTTP(w, r)
	}), m.logger)
	go func() {
		if err := ignoreClosed(server.Serve(l)); err != nil {
			m.logger.Error("failed to accept API connections", "error", err)
		}
	}()
	m.stop = func() {
		grace, cancel := context.WithTimeout(open, listenerGrace)
		defer cancel()
		_ = server.Shutdown(grace) // streams outlast the grace period
		closeAll()
		_ = server.Close() // the listener is already closed
	}
	return nil
}

// serveUsers serves the cluster's TLS API and the socket of the shared web UI whenever they are enabled and this node
// is a manager, until ctx ends.
func (s *Server) serveUsers(ctx context.Context, handler http.Handler) {
	remote := managedListener{listen: s.listenForUsers, handler: handler, logger: s.cfg.Logger}
	ui := managedListener{listen: s.listenForUI, handler: s.uiHandler(handler), logger: s.cfg.Logger}
	defer remote.apply("")
	defer ui.apply("")
	for {
		var changed <-chan struct{}
		var port uint16
		var addr, socket string
		if state := s.cfg.LastState(); state != nil {
			changed = state.Changed(api.KindCluster, api.KindService)
			if c := state.View().Cluster(); c != nil && c.Remote.Enabled {
				port, addr = c.Remote.Port, ":"+strconv.Itoa(int(c.Remote.Port))
			}
			if state.View().UIService() != nil {
				socket = api.UISocket
			}
		}
		ui.apply(socket)
		if remote.apply(addr) {
			s.cfg.ReportRemoteAccess(port, remote.err)
		}
		select {
		case <-changed:
		case <-time.After(wait.UntilTick(listenerInterval)):
		case <-ctx.Done():
			return
		}
	}
}

// listenForUsers accepts only the certificates of users. It trusts no CA.
func (s *Server) listenForUsers(addr string) (net.Listener, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	config := (&remoteTLS{authority: x509.NewCertPool()}).config(s.isUser)
	config.Certificates, config.GetCertificate = nil, s.issueAPICertificate
	limited := connlimit.Listen(l, connlimit.Limits{PerNode: clientStreams}, nil)
	return tls.NewListener(limited, connlimit.TLS(config)), nil
}

// issueAPICertificate signs a certificate for one handshake. No certificate is stored, so none can be outdated by its
// age, a clock jump, or a change of names and addresses.
func (s *Server) issueAPICertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	state := s.cfg.LastState()
	if state == nil || state.View().Cluster() == nil {
		return nil, errors.New("this node is not a manager")
	}
	settings := state.View().Cluster().Remote
	names := slices.Clone(settings.Names)
	if local, ok := hello.Conn.LocalAddr().(*net.TCPAddr); ok {
		names = append(names, local.IP.String())
	}
	if self := state.View().Node(s.cfg.NodeID()); self != nil { // behind NAT, the advertised address is not local
		names = append(names, self.Status.Addr)
	}
	pair, err := certs.IssueServer(time.Now(), settings.CA, slices.Compact(names)...)
	if err != nil {
		return nil, fmt.Errorf("issue the certificate of the API: %w", err)
	}
	certificate, err := tls.X509KeyPair(pair.Chain, pair.Key)
	return &certificate, err
}
