package wireguard

import (
	"crypto/ecdh"
	"fmt"
	"io"
	"log/slog"
	"unique"
)

// Private is a Curve25519 private key. It always prints as hidden, so that no log or view can reveal it.
type Private struct {
	// key holds a [32]byte. Package fmt calls no methods of a Private in a field that is not exported. It prints the
	// field's content instead, and follows a pointer to an array, but not one to an interface.
	key unique.Handle[any]
}

// hidden is printed instead of a private key.
const hidden = "(private key)"

// NewPrivate generates a key from a source of randomness.
func NewPrivate(random io.Reader) (Private, error) {
	key, err := ecdh.X25519().GenerateKey(random)
	if err != nil {
		return Private{}, fmt.Errorf("generate a WireGuard key: %w", err)
	}
	return PrivateOf(key.Bytes())
}

// PrivateOf converts the bytes of a private key.
func PrivateOf(raw []byte) (Private, error) {
	if len(raw) != 32 {
		return Private{}, fmt.Errorf("a WireGuard key must be 32 bytes long, got %d", len(raw))
	}
	return Private{unique.Make[any]([32]byte(raw))}, nil
}

// Reveal returns the key's bytes, for the kernel and the node's own disk.
func (p Private) Reveal() []byte {
	var key [32]byte
	if p != (Private{}) {
		key = p.key.Value().([32]byte)
	}
	return key[:]
}

// Public returns the matching public key.
func (p Private) Public() (Key, error) {
	key, err := ecdh.X25519().NewPrivateKey(p.Reveal())
	if err != nil {
		return Key{}, fmt.Errorf("derive the public key: %w", err)
	}
	return KeyOf(key.PublicKey().Bytes())
}

// String hides the key.
func (p Private) String() string { return hidden }

// GoString hides the key.
func (p Private) GoString() string { return hidden }

// Format hides the key from every verb.
func (p Private) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, hidden) }

// LogValue hides the key.
func (p Private) LogValue() slog.Value { return slog.StringValue(hidden) }

// MarshalText hides the key.
func (p Private) MarshalText() ([]byte, error) { return []byte(hidden), nil }
