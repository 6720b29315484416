package httpproxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"shoal/test/framework/stall"
)

// dialGRPC starts the server behind a proxy.
func dialGRPC(t *testing.T, server *grpc.Server) *grpc.ClientConn {
	l := listen(t)
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	r := newRig(t)
	r.setPool("web", Pool{H2C: true, Upstreams: []Upstream{upstreamAt(l)}})
	conn, err := grpc.NewClient("passthrough:///"+r.secure.Addr().String(), grpc.WithAuthority(shop),
		grpc.WithNoProxy(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: r.roots})))
	must(t, err)
	t.Cleanup(func() { must(t, conn.Close()) })
	return conn
}

// TestServerEndsGRPCStream expects the status that a direct connection would give, while the client's side is open.
func TestServerEndsGRPCStream(t *testing.T) {
	for _, want := range []codes.Code{codes.OK, codes.PermissionDenied, codes.Unavailable} {
		server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			must(t, stream.SendMsg(&healthpb.HealthCheckResponse{}))
			if want == codes.Unavailable {
				<-stream.Context().Done()
			}
			return status.Error(want, "the end")
		}))
		ctx, cancel := stall.WithTimeout(t.Context(), 30*time.Second)
		t.Cleanup(cancel)
		both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
		stream, err := dialGRPC(t, server).NewStream(ctx, both, "/chat.Chat/Talk")
		must(t, err)
		must(t, stream.RecvMsg(&healthpb.HealthCheckResponse{}))
		if want == codes.Unavailable {
			server.Stop()
		}
		if err = stream.RecvMsg(&healthpb.HealthCheckResponse{}); errors.Is(err, io.EOF) {
			err = nil
		}
		if status.Code(err) != want {
			t.Errorf("the stream ended with %v, want %s", err, want)
		}
	}
}

func TestGRPC(t *testing.T) {
	server, service := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, service)
	conn := dialGRPC(t, server)
	client := healthpb.NewHealthClient(conn)
	_, err := client.Check(t.Context(), &healthpb.HealthCheckRequest{})
	must(t, err)
	_, err = client.Check(t.Context(), &healthpb.HealthCheckRequest{Service: "unknown"})
	if status.Code(err) != codes.NotFound {
		t.Errorf("a response with only trailers became %v", err)
	}
	stream, err := client.Watch(t.Context(), &healthpb.HealthCheckRequest{})
	must(t, err)
	for _, want := range []string{"SERVING", "NOT_SERVING"} {
		update, err := stream.Recv()
		must(t, err)
		expect(t, update.Status.String(), want)
		service.Shutdown()
	}
}

func echoSockets(t *testing.T) Upstream {
	return application(t, func(w http.ResponseWriter, r *http.Request) {
		if socket, err := websocket.Accept(w, r, nil); err == nil {
			stream := websocket.NetConn(context.Background(), socket, websocket.MessageText)
			defer stream.Close()
			_, _ = io.Copy(stream, stream)
		}
	})
}

// openSocket returns a function that exchanges one message over the same WebSocket.
func (r *rig) openSocket() func() error {
	options := &websocket.DialOptions{HTTPClient: r.client(1, false)}
	socket, _, err := websocket.Dial(r.Context(), "wss://"+shop, options) //nolint:bodyclose // Dial closes the body
	must(r, err)
	r.Cleanup(func() { _ = socket.CloseNow() })
	return func() error {
		if err := socket.Write(r.Context(), websocket.MessageText, []byte("hello")); err != nil {
			return err
		}
		_, _, err := socket.Read(r.Context())
		return err
	}
}

func TestWebSocketSurvivesOtherChanges(t *testing.T) {
	task := echoSockets(t)
	r := newRig(t, task)
	echo := r.openSocket()
	for i := range 1000 {
		r.Apply(Change{Pools: map[string]*Pool{"other": nil}})
		r.setPool("other", Pool{})
		r.setPool("web", Pool{Upstreams: []Upstream{task, refusing}[:1+i%2]})
	}
	r.setSite(shop, Site{TLS: true, Routes: []Route{to("", "web"), to("/other", "other")}})
	must(t, echo())
}

// TestServerSentEvents also checks that the application notices when the client disconnects.
func TestServerSentEvents(t *testing.T) {
	bothVersions(t, func(t *testing.T, http2 bool) {
		ended := make(chan struct{})
		r := newRig(t, application(t, func(w http.ResponseWriter, r *http.Request) {
			defer close(ended)
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, "data: first\n\n")
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		}))
		response, err := r.client(1, http2).Do(r.request(http.MethodGet, "https://shop.test/", nil))
		must(t, err)
		line, err := bufio.NewReader(response.Body).ReadString('\n')
		must(t, err, response.Body.Close())
		expect(t, line, "data: first")
		<-ended
	})
}

// TestUploadIsStreamed sends the rest of a large body only after the application has received its start.
func TestUploadIsStreamed(t *testing.T) {
	const size = 32 << 20
	bothVersions(t, func(t *testing.T, http2 bool) {
		started := make(chan struct{})
		r := newRig(t, application(t, func(w http.ResponseWriter, r *http.Request) {
			first, _ := io.CopyN(io.Discard, r.Body, 1)
			close(started)
			rest, _ := io.Copy(io.Discard, r.Body)
			fmt.Fprint(w, first+rest)
		}))
		body, writer := io.Pipe()
		go func() {
			_, _ = io.WriteString(writer, "x")
			<-started
			_, err := writer.Write(make([]byte, size-1))
			writer.CloseWithError(err)
		}()
		request := r.request(http.MethodPost, "https://shop.test/", body)
		request.Header.Set("Expect", "100-continue")
		expect(t, r.send(r.client(1, http2), request), fmt.Sprint("200 ", size))
	})
}

// TestResponses checks how responses of real and of broken servers reach the client. Each is requested twice, which
// would expose a connection that was reused although it had unread data.
func TestResponses(t *testing.T) {
	const ok = "HTTP/1.1 200 OK\r\n"
	for _, test := range []struct {
		name, method, response, want string
		closes                       bool
	}{
		{"length", "GET", ok + "Content-Length: 2\r\n\r\nhi", "200 hi", false},
		{"chunks", "GET", ok + "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\nSum: 1\r\n\r\n", "200 hi", false},
		{"head", "HEAD", ok + "Content-Length: 2\r\n\r\n", "200 ", false},
		{"head with a body", "HEAD", ok + "Content-Length: 2\r\n\r\nhi", "200 ", false},
		{"not modified", "GET", "HTTP/1.1 304 Not Modified\r\nContent-Length: 2\r\n\r\n", "304 ", false},
		{"early hints", "GET", "HTTP/1.1 103 Hints\r\n\r\n" + ok + "Content-Length: 2\r\n\r\nhi", "200 hi", false},
		{"surplus", "GET", ok + "Content-Length: 2\r\n\r\nhi" + ok + "Content-Length: 2\r\n\r\nno", "200 hi", false},
		{"HTTP/1.0", "GET", "HTTP/1.0 200 OK\r\n\r\nhi", "200 hi", true},
		{"closed while idle", "GET", ok + "Content-Length: 2\r\n\r\nhi", "200 hi", true},
		{"truncated", "GET", ok + "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n", "error: ", true},
		{"not HTTP", "GET", "SSH-2.0-OpenSSH_9.2\r\n", "502 ", true},
		{"invalid status", "GET", "HTTP/1.1 007 Bond\r\nContent-Length: 0\r\n\r\n", "502 ", true},
		{"unrequested upgrade", "GET", "HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: a\r\n\r\n", "502 ", true},
		{"huge header", "GET", ok + "A: " + strings.Repeat("a", 1<<20) + "\r\n\r\n", "502 ", true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newRig(t, scripted(t, func(c net.Conn, reader *bufio.Reader) {
				for {
					if _, err := http.ReadRequest(reader); err != nil {
						return
					}
					if _, err := io.WriteString(c, test.response); err != nil || test.closes {
						return
					}
				}
			}))
			client := r.client(1, false)
			for range 2 {
				expect(t, r.send(client, r.request(test.method, "https://shop.test/", nil)), test.want)
			}
		})
	}
}

func TestUpgradeToH2CIsNotForwarded(t *testing.T) {
	r := newRig(t, application(t, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%q", r.Header["Upgrade"])
	}))
	expect(t, r.rawOutcome("GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"),
		"200 []")
}

func BenchmarkRequest(b *testing.B) {
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		b.Run(name, func(b *testing.B) {
			r := newRig(b, named(b, strings.Repeat("x", 1024)))
			client := r.client(1, http2)
			b.ReportAllocs()
			b.SetParallelism(16)
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					expect(b, r.send(client, r.request(http.MethodGet, "https://shop.test/", nil)), "200 ")
				}
			})
		})
	}
}

// TestResponseDuringUpload sends each part of the body only after the application has responded to the previous part.
func TestResponseDuringUpload(t *testing.T) {
	bothVersions(t, func(t *testing.T, http2 bool) {
		r := newRig(t, application(t, func(w http.ResponseWriter, r *http.Request) {
			control := http.NewResponseController(w)
			for err := control.EnableFullDuplex(); err == nil; {
				if _, err = io.CopyN(w, r.Body, 1); err == nil {
					err = control.Flush()
				}
			}
		}))
		body, writer := io.Pipe()
		defer writer.Close()
		go func() { _, _ = writer.Write([]byte{0}) }()
		response, err := r.client(1, http2).Do(r.request(http.MethodPost, "https://shop.test/", body))
		must(t, err)
		defer response.Body.Close()
		for i := range byte(10) {
			var got [1]byte
			if _, err := io.ReadFull(response.Body, got[:]); err != nil || got[0] != i {
				t.Fatalf("part %d returned as %d: %v", i, got[0], err)
			}
			_, err = writer.Write([]byte{i + 1})
			must(t, err)
		}
	})
}

func TestResponseToUnfinishedUpload(t *testing.T) {
	r := newRig(t, scripted(t, func(c net.Conn, reader *bufio.Reader) {
		if _, err := http.ReadRequest(reader); err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\n\r\nno")
			_, _ = io.Copy(io.Discard, reader)
		}
	}))
	const head = "POST / HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 10000\r\n\r\n"
	c, reader := r.raw(head + strings.Repeat("x", 5000))
	response, err := io.ReadAll(reader) // the proxy closes its side
	must(t, err, c.Close())
	expect(t, string(response), "HTTP/1.1 401")
	until(t, "the connection to close", func() bool { return r.clients.open() == 0 })
}

func TestUpgradeToAnotherProtocolClosesTheUpstream(t *testing.T) {
	closed := make(chan bool)
	r := newRig(t, scripted(t, func(c net.Conn, reader *bufio.Reader) {
		defer close(closed)
		if _, err := http.ReadRequest(reader); err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: b\r\n\r\n")
			_, _ = io.Copy(io.Discard, reader)
		}
	}))
	expect(t, r.rawOutcome("GET / HTTP/1.1\r\nHost: shop.test\r\nConnection: Upgrade\r\nUpgrade: a\r\n\r\n"), "502 ")
	<-closed
}
