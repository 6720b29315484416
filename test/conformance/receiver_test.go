//go:build lab

package conformance

import (
	"net"
	"os"

	"github.com/rogpeppe/go-internal/testscript"
)

// receiver VARIABLE FILE listens for datagrams, as a server for logs does. The variable gets its address, and the file
// what it receives.
func receiver(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 2 {
		ts.Fatalf("usage: receiver VARIABLE FILE")
	}
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	ts.Check(err)
	file, err := os.Create(ts.MkAbs(args[1]))
	ts.Check(err)
	ts.Setenv(args[0], server.LocalAddr().String())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for p := make([]byte, 64<<10); ; {
			n, _, err := server.ReadFrom(p)
			if err != nil {
				return // closed
			}
			_, _ = file.Write(append(p[:n], '\n')) // the script misses what is not there
		}
	}()
	ts.Defer(func() {
		server.Close()
		<-ended
		file.Close()
	})
}
