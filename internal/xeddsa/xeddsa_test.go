package xeddsa

import (
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"testing"
)

// TestSignatures: Sign has to negate half of all keys, so the test uses many random ones.
func TestSignatures(t *testing.T) {
	message := []byte("node a, epoch 1")
	for range 64 {
		key, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		other, err := ecdh.X25519().GenerateKey(rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		signature, err := Sign(key.Bytes(), message)
		if err != nil {
			t.Fatal(err)
		}
		public := key.PublicKey().Bytes()
		if err := Verify(public, message, signature); err != nil {
			t.Fatal(err)
		}
		flipped := append([]byte{}, signature...)
		flipped[40] ^= 1
		for name, err := range map[string]error{
			"another key":     Verify(other.PublicKey().Bytes(), message, signature),
			"another message": Verify(public, []byte("node b, epoch 1"), signature),
			"a flipped bit":   Verify(public, message, flipped), "nothing": Verify(public, message, nil),
		} {
			if !errors.Is(err, ErrSignature) {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	if err := Verify([]byte{1}, message, nil); err == nil {
		t.Error("a key of one byte was accepted")
	}
	if _, err := Sign([]byte{1}, message); err == nil {
		t.Error("a key of one byte signed")
	}
}
