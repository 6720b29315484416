package httpproxy

import (
	"bytes"
	"io"
	"net"
	"testing"
)

func batchingPair(t *testing.T) (*batchingConn, net.Conn) {
	l := listen(t)
	client, err := dialFrom(t.Context(), 1, l)
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	accepted, err := l.AcceptTCP()
	must(t, err)
	c := &batchingConn{socket: newSocket(accepted)}
	c.startBatching()
	return c, client
}

func TestBatchesArriveInOrderBeforeTheClose(t *testing.T) {
	c, client := batchingPair(t)
	var want []byte
	for i := range 4000 {
		want = append(want, bytes.Repeat([]byte{byte(i)}, i)...)
	}
	closed := make(chan error, 2)
	go func() {
		for rest, size := want, 1; len(rest) > 0; size++ {
			n, err := c.Write(rest[:min(size, len(rest))])
			if rest = rest[n:]; err != nil {
				break
			}
		}
		closed <- c.closeThen(func() { closed <- nil })
	}()
	got, err := io.ReadAll(client)
	must(t, err, <-closed, <-closed)
	if !bytes.Equal(got, want) {
		t.Errorf("received %d bytes that differ from the %d bytes sent", len(got), len(want))
	}
}

func TestFailedBatchFailsLaterWrites(t *testing.T) {
	c, client := batchingPair(t)
	must(t, client.Close())
	until(t, "a write to fail", func() bool {
		_, err := c.Write(make([]byte, batchBytes))
		return err != nil
	})
}
