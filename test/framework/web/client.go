// Package web deploys the image of test/tools/webapp in a lab, and sends it requests through a reverse proxy in every
// protocol that the proxy supports.
package web

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"

	"shoal/test/framework/load"
)

const (
	// timeout is the time after which a request counts as lost. A request may wait for a replacement task.
	timeout = time.Minute
	// A slow upload sends uploadParts bytes with uploadPause before each.
	uploadParts, uploadPause = 4, 75 * time.Millisecond
)

// Client sends requests for any host name to one proxy.
type Client struct {
	Proxy netip.AddrPort
	Roots *x509.CertPool
	// Now returns the time at which certificates must be valid. The default is time.Now.
	Now func() time.Time
}

func (c Client) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", c.Proxy.String())
}

// TLS returns the TLS configuration for a host name.
func (c Client) TLS(name string) *tls.Config {
	return &tls.Config{RootCAs: c.Roots, ServerName: name, MinVersion: tls.VersionTLS12, Time: c.Now}
}

// Handshake returns the valid certificate that the proxy presents for a name.
func (c Client) Handshake(ctx context.Context, name string) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, err := (&tls.Dialer{Config: c.TLS(name)}).DialContext(ctx, "tcp", c.Proxy.String())
	if err != nil {
		return nil, fmt.Errorf("connect to %s at %s: %w", name, c.Proxy, err)
	}
	defer conn.Close()
	return conn.(*tls.Conn).ConnectionState().PeerCertificates[0], nil
}

func (c Client) client(http2, keepAlive bool) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: c.dial, TLSClientConfig: c.TLS(""), ForceAttemptHTTP2: http2, DisableKeepAlives: !keepAlive,
		MaxIdleConnsPerHost: 16,
	}}
}

// Get returns the body of a response with status 200. It uses a new connection.
func (c Client) Get(ctx context.Context, url string) (string, error) {
	return c.GetWith(ctx, url, nil)
}

// GetWith is Get with request headers.
func (c Client) GetWith(ctx context.Context, url string, header http.Header) (string, error) {
	return send(ctx, c.client(false, false), http.MethodGet, url, header, nil)
}

func send(ctx context.Context, client *http.Client, method, url string, header http.Header, body io.Reader) (
	string, error,
) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return "", err
	}
	maps.Copy(request.Header, header)
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, 64<<10))
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return string(text), err
}

// Socket is a WebSocket to the application.
type Socket struct{ *websocket.Conn }

// OpenSocket connects to the application behind a name.
func (c Client) OpenSocket(ctx context.Context, name string) (Socket, error) {
	options := &websocket.DialOptions{HTTPClient: c.client(false, true)}
	conn, _, err := websocket.Dial(ctx, "wss://"+name+"/echo", options) //nolint:bodyclose // Dial closes the body
	return Socket{conn}, err
}

// Echo exchanges one message.
func (s Socket) Echo(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := s.Write(ctx, websocket.MessageText, []byte("hello")); err != nil {
		return err
	}
	_, reply, err := s.Read(ctx)
	if err == nil && string(reply) != "hello" {
		err = fmt.Errorf("the WebSocket returned %q", reply)
	}
	return err
}

// slowBody is an upload that takes longer than a task needs to stop.
type slowBody struct{ sent int }

func (b *slowBody) Read(p []byte) (int, error) {
	if b.sent == uploadParts {
		return 0, io.EOF
	}
	time.Sleep(uploadPause)
	b.sent++
	return copy(p, "x"), nil
}

// Routes returns one route for each protocol. The service behind rpcName must accept gRPC. All HTTP requests use POST,
// so neither the client nor a proxy can hide a failure by repeating a request. Like a browser, the HTTP/2 client
// repeats only a request that GOAWAY declares unprocessed (RFC 9113, 8.7). The connections last until ctx ends.
func (c Client) Routes(ctx context.Context, name, rpcName string) ([]*load.Route, error) {
	repeatable := func() io.Reader { return strings.NewReader(strings.Repeat("x", uploadParts)) }
	once := func() io.Reader { return io.MultiReader(repeatable()) }
	post := func(client *http.Client, path string, body func() io.Reader) load.Ask {
		context.AfterFunc(ctx, client.CloseIdleConnections)
		return func(ctx context.Context) (string, error) {
			text, err := send(ctx, client, http.MethodPost, "https://"+name+path, nil, body())
			if err == nil && !strings.Contains(text, fmt.Sprintf("bytes=%d\n", uploadParts)) {
				err = fmt.Errorf("the application received an incomplete body: %q", text)
			}
			return "", err
		}
	}
	rpc, err := grpc.NewClient("passthrough:///"+c.Proxy.String(), grpc.WithNoProxy(), grpc.WithAuthority(rpcName),
		grpc.WithTransportCredentials(credentials.NewTLS(c.TLS(rpcName))))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = rpc.Close() }) // it fails only if it is already closed
	return []*load.Route{
		{Name: "HTTP/1.1", Ask: post(c.client(false, true), "/", once)},
		{Name: "new connections", Ask: post(c.client(false, false), "/", once)},
		{Name: "HTTP/2", Ask: post(c.client(true, true), "/slow", repeatable)},
		{Name: "slow uploads", Ask: post(c.client(false, true), "/", func() io.Reader { return &slowBody{} })},
		{Name: "gRPC", Ask: func(ctx context.Context) (string, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			_, err := grpc_health_v1.NewHealthClient(rpc).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
			return "", err
		}},
		{Name: "WebSockets", Ask: func(ctx context.Context) (string, error) {
			socket, err := c.OpenSocket(ctx, name)
			if err != nil {
				return "", err
			}
			defer func() { _ = socket.CloseNow() }() // the exchange is complete
			return "", socket.Echo(ctx)
		}},
	}, nil
}
