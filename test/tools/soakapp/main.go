// Command soakapp is the workload of the soak test. Its first argument selects a role. All roles write what they
// observe to /journal, a directory outside the disks of the lab's hosts.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func main() {
	roles := map[string]func(context.Context) error{"web": web, "db": db, "intruder": intruder, "job": job}
	if len(os.Args) != 2 || roles[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: soakapp web|db|intruder|job")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := roles[os.Args[1]](ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "soakapp:", err)
		os.Exit(1)
	}
}

// serve finishes the open requests when ctx ends.
func serve(ctx context.Context, handler http.Handler) error {
	var open tracker
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute, ConnState: open.track}
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	l, err := net.Listen("tcp", ":80")
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() }) // Serve reports the result
	if err := server.Serve(l); !errors.Is(err, net.ErrClosed) {
		return err
	}
	// Shutdown would drop a connection whose first request has not arrived yet.
	for end := time.Now().Add(5 * time.Second); open.busy() && time.Now().Before(end); {
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// echo returns datagrams to their senders until the socket fails.
func echo(conn net.PacketConn) {
	buffer := make([]byte, 1<<16)
	for {
		n, from, err := conn.ReadFrom(buffer)
		if err != nil {
			return
		}
		_, _ = conn.WriteTo(buffer[:n], from) // the client reports a missing response
	}
}

// web describes its task, echoes UDP datagrams, and passes the requests for /db to the database.
func web(ctx context.Context) error {
	version, err := os.ReadFile("/version")
	if err != nil {
		return err
	}
	datagrams, err := net.ListenPacket("udp", ":80")
	if err != nil {
		return err
	}
	go echo(datagrams)
	secret, _ := os.ReadFile("/run/secrets/key") // only one service has it
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "task=%s\nimage=%s\nsecret=%s\n", os.Getenv("TASK"), version, secret)
	})
	database := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "db"})
	database.Transport = &http.Transport{DisableKeepAlives: true} // a new connection is never retried
	mux.Handle("/db", database)
	return serve(ctx, mux)
}

// intruder connects to the database, which its network policy forbids.
func intruder(ctx context.Context) error {
	for ctx.Err() == nil {
		for _, name := range []string{"db", "tasks.db"} {
			conn, err := net.DialTimeout("tcp", name+":80", time.Second)
			if errors.Is(err, syscall.ECONNREFUSED) {
				err = os.WriteFile("/journal/denied", nil, 0o644)
			} else if err == nil {
				err = errors.Join(violation("the denied client connected to "+conn.RemoteAddr().String()), conn.Close())
			}
			if _, is := errors.AsType[*os.PathError](err); is {
				return err
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func job(context.Context) error { return os.WriteFile("/journal/job", nil, 0o644) }

func violation(text string) error {
	f, err := os.OpenFile("/journal/violations", os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = io.WriteString(f, time.Now().UTC().Format(time.TimeOnly)+" "+text+"\n")
	return errors.Join(err, f.Close())
}
