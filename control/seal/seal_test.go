package seal

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"shoal/internal/durable"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestSeal(t *testing.T) {
	k, text, place := NewKeys(), []byte("text"), []byte("here")
	sealed := k.Seal(text, place)
	if got, err := k.Open(sealed, place); err != nil || !bytes.Equal(got, text) || len(sealed) != len(text)+Overhead {
		t.Errorf("opened %q, %v", got, err)
	}
	for i := range sealed {
		bad := bytes.Clone(sealed)
		bad[i] ^= 1
		if _, err := k.Open(bad, place); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d flipped: %v", i, err)
		}
		if _, err := k.Open(sealed[:i], place); !errors.Is(err, ErrDamaged) {
			t.Errorf("cut short at %d: %v", i, err)
		}
	}
	if _, err := k.Open(sealed, []byte("there")); !errors.Is(err, ErrDamaged) {
		t.Errorf("moved: %v", err)
	}
	if _, err := NewKeys().Open(sealed, place); !errors.Is(err, ErrDamaged) {
		t.Errorf("another node's keys: %v", err)
	}
}

func TestKeysOutliveTheProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.json")
	sealed := must(OpenFile(path, nil)).Seal([]byte("text"), nil)
	if got, err := must(OpenFile(path, nil)).Open(sealed, nil); err != nil || string(got) != "text" {
		t.Errorf("opened %q, %v", got, err)
	}
}

func TestDamagedKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.json")
	for _, text := range []string{"{", "{}", `{"Keys":[{"Number":1,"Secret":"AAAA"}]}`} {
		if err := durable.Write(path, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenFile(path, nil); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
