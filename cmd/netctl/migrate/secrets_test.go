package migrate

import (
	"bytes"
	"net"
	"testing"
	"testing/fstest"
)

// TestTransfer: secrets pass only between the two certificates of the transfer.
func TestTransfer(t *testing.T) {
	receiver, _, err1 := newIdentity()
	sender, key, err2 := newIdentity()
	stranger, strangersKey, err3 := newIdentity()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil || err1 != nil || err2 != nil || err3 != nil {
		t.Fatal(err, err1, err2, err3)
	}
	defer l.Close()
	secret := []byte("\xef\xbb\xbf\x00two\r\nlines ")
	for _, c := range []struct {
		name, pin string
		key       []byte
		arrives   bool
	}{
		{"another receiver", pinOf(stranger), key, false},
		{"another sender", pinOf(receiver), strangersKey, false},
		{"both", pinOf(receiver), key, true},
	} {
		sent := make(chan error, 1)
		go func() {
			sent <- SendSecrets(t.Context(), fstest.MapFS{senderName: {Data: c.key}, "id": {Data: secret}},
				l.Addr().String(), c.pin)
		}()
		var files map[string][]byte
		for files == nil && len(sent) == 0 {
			if files, err = receive(t.Context(), l, pinnedTLS(receiver, pinOf(sender))); err != nil {
				t.Fatal(err)
			}
		}
		if err := <-sent; (err == nil) != c.arrives || (files != nil) != c.arrives {
			t.Errorf("%s: the sender says %v, and %d files arrive", c.name, err, len(files))
		}
		if c.arrives && (len(files) != 1 || !bytes.Equal(files["id"], secret)) {
			t.Errorf("%s: %q", c.name, files)
		}
	}
}
