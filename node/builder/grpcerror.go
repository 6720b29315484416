package builder

import (
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"shoal/control/dockerapi/wire"
)

// refuseInGRPC accepts the upgrade of /grpc, and gives the router's refusal as the answer to each call. buildx shows no
// refused upgrade: it would pull BuildKit's image instead, and start that as a privileged container.
func refuseInGRPC(refuse wire.Handler) wire.Handler {
	return func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		refusal := refuse(w, r, vars)
		if refusal == nil || r.Header.Get("Upgrade") != "h2c" {
			return refusal
		}
		conn, err := wire.TakeOver(w)
		if err != nil {
			return err
		}
		defer conn.Close()
		const upgraded = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
		if _, err := io.WriteString(conn, upgraded); err != nil {
			return err
		}
		server := &http.Server{
			Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute, IdleTimeout: time.Minute,
			Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Type", "application/grpc")
				w.Header().Set("Grpc-Status", "9") // FailedPrecondition, which clients do not try again
				w.Header().Set("Grpc-Message", url.PathEscape(refusal.Error()))
			}),
		}
		server.Protocols.SetUnencryptedHTTP2(true)
		_ = server.Serve(&oneConn{Conn: conn}) // ends with the connection
		return nil
	}
}

// oneConn is a net.Listener for one connection. It is closed when that is.
type oneConn struct {
	*wire.Conn
	accepted bool
}

func (l *oneConn) Accept() (net.Conn, error) {
	if !l.accepted {
		l.accepted = true
		return l.Conn, nil
	}
	<-l.Client().Done()
	return nil, net.ErrClosed
}

func (l *oneConn) Addr() net.Addr { return l.LocalAddr() }
