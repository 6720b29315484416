//go:build lab

package sockdiag

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"shoal/overlay/netns"
	"shoal/overlay/netns/netnstest"
)

// TestListeners checks that listening sockets are listed with the program that has them, and others are not.
func TestListeners(t *testing.T) {
	err := netns.WithTemporary(func(path string) error {
		if err := netns.Do(path, up); err != nil {
			return err
		}
		l, err := netns.Listen(t.Context(), path, "tcp4", "127.0.0.1:80")
		if err != nil {
			return err
		}
		defer l.Close()
		p, err := netnstest.ListenPacket(t.Context(), path, "udp", "[::]:53")
		if err != nil {
			return err
		}
		defer p.Close()
		c, err := netns.Dial(t.Context(), path, "udp", "127.0.0.1:53")
		if err != nil {
			return err
		}
		defer c.Close()
		var stream net.Conn
		if stream, err = netns.Dial(t.Context(), path, "tcp", "127.0.0.1:80"); err != nil {
			return err
		}
		defer stream.Close()
		found, err := Listeners(path)
		var got []string
		for _, f := range found {
			got = append(got, f.Protocol+" "+f.At.String())
			if who := Program(f.Inode); !strings.HasSuffix(who, fmt.Sprintf("(process %d)", os.Getpid())) {
				t.Errorf("%s belongs to %q", f.At, who)
			}
		}
		slices.Sort(got)
		if want := []string{"tcp 127.0.0.1:80", "udp [::]:53"}; !slices.Equal(got, want) {
			t.Errorf("%q listen, want %q", got, want)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if who := Program(1); who != "another process" {
		t.Errorf("no socket belongs to %q", who)
	}
}
