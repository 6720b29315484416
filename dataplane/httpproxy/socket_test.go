package httpproxy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"
)

func TestSocketReportsFailedWrites(t *testing.T) {
	c, _ := batchingPair(t)
	must(t, c.CloseWrite())
	if n, err := c.socket.Write([]byte("x")); n != 0 || !errors.Is(err, syscall.EPIPE) {
		t.Errorf("a write after the shutdown returned %d, %v", n, err)
	}
	must(t, c.socket.SetWriteDeadline(time.Unix(1, 0)))
	if _, err := c.socket.Write([]byte("x")); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a write after the deadline returned %v", err)
	}
	c.gather(new(progress))
	_, err := c.socket.Write([]byte("x"))
	must(t, err)
	c.sendGathered()
	if _, err := c.socket.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a write after lost data returned %v", err)
	}
}

func TestGatheredWritesUseOneSystemCall(t *testing.T) {
	c, client := batchingPair(t)
	var sends progress
	c.gather(&sends)
	for _, part := range []string{"a", "b", "c"} {
		_, err := io.WriteString(c.socket, part)
		must(t, err)
	}
	c.sendGathered()
	must(t, c.Close())
	got, err := io.ReadAll(client)
	must(t, err)
	if calls := sends.steps.Load() / 2; string(got) != "abc" || calls != 1 {
		t.Errorf("received %q from %d system calls", got, calls)
	}
}

func TestBurstArrivesBeforeTheTaskContinues(t *testing.T) {
	for _, size := range []int{10 << 10, gatherBytes, 8<<20 + 1} {
		burst, received := make([]byte, size), make(chan struct{}, 1)
		_, _ = rand.Read(burst) // it never fails
		r := newRig(t, scripted(t, func(c net.Conn, from *bufio.Reader) {
			for _, err := http.ReadRequest(from); err == nil; _, err = http.ReadRequest(from) {
				_, _ = fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", 2*size, burst)
				<-received
				_, _ = c.Write(burst)
				<-received
			}
		}))
		client := r.client(1, false)
		for range 2 { // the second request reuses the connection
			response, err := client.Do(r.request(http.MethodGet, "https://"+shop, nil))
			must(t, err)
			for range 2 {
				got := make([]byte, size)
				if _, err := io.ReadFull(response.Body, got); err != nil || !bytes.Equal(got, burst) {
					t.Fatalf("a burst of %d bytes arrived damaged: %v", size, err)
				}
				received <- struct{}{}
			}
			must(t, response.Body.Close())
		}
	}
}
