package snapshots

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

func TestOnlyThePasswordOpensAnOffsiteSnapshot(t *testing.T) {
	const content = "the key of the CA"
	key, err := NewOffsiteKey("password")
	if err != nil {
		t.Fatal(err)
	}
	encrypted, err := EncryptOffsite([]byte(content), key)
	if err != nil || bytes.Contains(encrypted, []byte(content)) || bytes.Contains(key, []byte("AGE-SECRET")) {
		t.Fatalf("encrypted to %q with %q: %v", encrypted, key, err)
	}
	for _, c := range []struct{ file, password, want string }{
		{string(encrypted), "password", content},
		{string(encrypted), "a worker's password", "another password"},
		{offsiteHeader + "AAAA\n", "password", "damaged"},
		{"release 6", "", "release 6"},
	} {
		var got []byte
		r, err := DecryptOffsite(strings.NewReader(c.file), func() (string, error) { return c.password, nil })
		if err == nil {
			got, err = io.ReadAll(r)
		}
		if err != nil {
			got = []byte(err.Error())
		}
		if !strings.Contains(string(got), c.want) {
			t.Errorf("with %q: got %q, want %q", c.password, got, c.want)
		}
	}
}
