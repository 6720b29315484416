// Command webapp is the application behind the HTTP proxy in tests and benchmarks. It serves HTTP/1.1, HTTP/2 without
// TLS, gRPC and WebSockets on port 80, and the server of package httpproxytest on port 82. Like many real applications,
// it exits immediately on its stop signal.
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coder/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"

	"shoal/dataplane/httpproxy/httpproxytest"
)

// slowDelay is how long /slow takes.
const slowDelay = 200 * time.Millisecond

func main() {
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	context.AfterFunc(stopped, func() { os.Exit(0) })
	go func() {
		l, err := net.Listen("tcp", ":82")
		if err == nil {
			err = httpproxytest.Serve(l)
		}
		fmt.Fprintln(os.Stderr, "webapp:", err)
	}()
	server := &http.Server{Handler: handler(), ReadHeaderTimeout: time.Minute, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	fmt.Fprintln(os.Stderr, "webapp:", server.ListenAndServe())
	stop()
	os.Exit(1)
}

func handler() http.Handler {
	task, page := os.Getenv("SHOAL_TASK"), []byte(strings.Repeat("x", 1024))
	rpc := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(rpc, health.NewServer())
	describe := func(w http.ResponseWriter, r *http.Request) {
		size, err := io.Copy(io.Discard, r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		fmt.Fprintf(w, "task=%s\nbytes=%d\nclient=%s\n", task, size, r.Header.Get("X-Real-Ip"))
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/", describe)
	mux.HandleFunc("/slow", func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(slowDelay)
		describe(w, r)
	})
	mux.HandleFunc("/page", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(page) // the client has disconnected
	})
	document := sync.OnceValue(newDocument)
	mux.HandleFunc("/document", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Content-Length", strconv.Itoa(len(document())))
		_, _ = w.Write(document()) // the client has disconnected
	})
	download := sync.OnceValue(func() []byte { return make([]byte, 16<<20) })
	mux.HandleFunc("/download", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(download())))
		_, _ = w.Write(download()) // the client has disconnected
	})
	mux.HandleFunc("/session", func(w http.ResponseWriter, r *http.Request) {
		cookie, err := r.Cookie("user")
		if err != nil {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Remote-User", cookie.Value)
	})
	mux.HandleFunc("/echo", echo)
	mux.Handle("/grpc.health.v1.Health/", rpc)
	return mux
}

// newDocument returns 32 KiB of HTML, in which markup repeats and data does not.
func newDocument() (page []byte) {
	random := rand.New(rand.NewPCG(1, 1))
	for len(page) < 32<<10 {
		page = fmt.Appendf(page, `<tr class="order"><td><a href="/orders/%x">Order %d</a></td><td>%.2f</td></tr>`,
			random.Uint32(), random.IntN(100000), random.Float64()*500)
	}
	return page[:32<<10]
}

// echo returns every message of a WebSocket.
func echo(w http.ResponseWriter, r *http.Request) {
	socket, err := websocket.Accept(w, r, nil)
	if err != nil {
		return
	}
	stream := websocket.NetConn(r.Context(), socket, websocket.MessageText)
	defer stream.Close()
	_, _ = io.Copy(stream, stream) // ends when the client disconnects
}
