package engineapi

import (
	"bufio"
	"context"
	"errors"
	"net"
	"net/http"

	"github.com/moby/moby/api/types/events"
	"golang.org/x/net/websocket"

	"shoal/control/dockerapi/wire"
)

// choosesStreams is the first API version in which a client of a WebSocket says which streams it wants. Before, it has
// all.
var choosesStreams = wire.Version{Major: 1, Minor: 42}

// attachWebSocket is attachContainer over a WebSocket, for web pages with a terminal. As in Docker, the output streams
// are not told apart.
func (a *API) attachWebSocket(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
	s, c, err := a.openAttach(r, vars["id"])
	if err != nil {
		return err
	}
	if wire.VersionOf(r).Less(choosesStreams) {
		s.stdin, s.stdout, s.stderr = true, true, true
	}
	upgrade := &webSocketUpgrade{ResponseWriter: w}
	websocket.Server{Handler: func(socket *websocket.Conn) {
		socket.PayloadType = websocket.BinaryFrame
		s.conn = webSocket{socket, upgrade.conn.Client()}
		if s.run() {
			a.cfg.Runtime.Emit(events.ActionDetach, c, nil)
		}
		_ = socket.Close() // says goodbye, which fails if the client has gone
	}}.ServeHTTP(upgrade, r)
	if s.conn == nil { // the client did not ask for a WebSocket
		err = s.close()
	}
	return errors.Join(err, upgrade.conn.Finish())
}

// webSocket is a clientConn.
type webSocket struct {
	*websocket.Conn
	client context.Context
}

// Client implements clientConn.
func (s webSocket) Client() context.Context { return s.client }

// webSocketUpgrade gives the library of WebSockets a connection of wire.
type webSocketUpgrade struct {
	http.ResponseWriter
	conn *wire.Conn
}

// Hijack implements http.Hijacker.
func (u *webSocketUpgrade) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, err := wire.TakeOver(u.ResponseWriter)
	if err != nil {
		return nil, nil, err
	}
	u.conn = conn
	return leftOpen{conn}, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), nil
}

// leftOpen is a connection that the library does not close, so that attachWebSocket can finish it.
type leftOpen struct{ *wire.Conn }

// Close implements net.Conn.
func (leftOpen) Close() error { return nil }
