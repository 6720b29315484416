// Package portforward carries TCP connections between netctl and one container. All connections of a session share one
// upgraded API connection, on which both sides speak HTTP/2 without TLS. The package never authorizes a request, and
// never selects a container or an address.
//
// Each TCP connection is a request for the path /PORT. The request body contains the client's data, and its end is the
// client's half-close. An HTTP/2 handler cannot end its response while it reads the request, so the response consists
// of chunks, each preceded by its length in four big-endian bytes. An empty chunk is the application's half-close.
// A reset of the stream is a reset of the TCP connection.
package portforward

import (
	"net"
	"net/http"
	"time"
)

// ConnectionsMax limits the concurrent connections of a session.
const ConnectionsMax = 128

const (
	// uploadWindow and downloadWindow limit the bytes that the node and the client buffer for one connection.
	uploadWindow   = 1 << 20
	downloadWindow = 4 << 20
	frameSize      = 128 << 10
	lengthSize     = 4
	// pingTimeout is the silence after which a side sends a ping, and also how long it waits for the reply.
	pingTimeout = 15 * time.Second
)

// settings returns the configuration of a side that buffers up to window bytes for each connection.
func settings(window int) (*http.Protocols, *http.HTTP2Config) {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	return protocols, &http.HTTP2Config{
		MaxConcurrentStreams: ConnectionsMax, MaxReadFrameSize: frameSize, MaxReceiveBufferPerStream: window,
		// The shared window covers all streams, so that stalled connections cannot use it up.
		MaxReceiveBufferPerConnection: ConnectionsMax * window,
		SendPingTimeout:               pingTimeout, PingTimeout: pingTimeout,
	}
}

// Reset closes a connection so that the peer sees an error instead of the end of the data.
func Reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0) // fails if the connection is already closed
	conn.Close()
}
