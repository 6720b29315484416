// Package xeddsa signs messages with Curve25519 private keys, which are normally used only for key agreement. A node
// uses such a signature to prove that it owns a key. The signatures follow XEdDSA
// (https://signal.org/docs/specifications/xeddsa/) and are verified with Ed25519. The package stores no keys.
package xeddsa

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha512"
	"errors"
	"fmt"

	"filippo.io/edwards25519"
	"filippo.io/edwards25519/field"
)

// ErrSignature means that the holder of the key did not sign the message.
var ErrSignature = errors.New("the signature does not match the key")

// noncePrefix keeps the hash from which a nonce is made different from all other hashes. It is that of hash1 in the
// specification.
var noncePrefix = append([]byte{0xfe}, bytes.Repeat([]byte{0xff}, 31)...)

// Sign signs a message with a private key of 32 bytes. Equal input gives equal signatures: the specification's random
// input is empty here, since Ed25519 has none either.
func Sign(private, message []byte) ([]byte, error) {
	a, err := edwards25519.NewScalar().SetBytesWithClamping(private)
	if err != nil {
		return nil, fmt.Errorf("invalid private key: %w", err)
	}
	public := new(edwards25519.Point).ScalarBaseMult(a).Bytes()
	if public[31]&0x80 != 0 { // a public key of Curve25519 has no sign: it always counts as 0
		a.Negate(a)
		public[31] &= 0x7f
	}
	r := hash(noncePrefix, a.Bytes(), message)
	start := new(edwards25519.Point).ScalarBaseMult(r).Bytes()
	s := edwards25519.NewScalar().MultiplyAdd(hash(start, public, message), a, r)
	return append(start, s.Bytes()...), nil
}

func hash(parts ...[]byte) *edwards25519.Scalar {
	h := sha512.New()
	for _, p := range parts {
		_, _ = h.Write(p) // a hash's Write never fails
	}
	s, err := edwards25519.NewScalar().SetUniformBytes(h.Sum(nil))
	if err != nil {
		panic(err) // SHA-512 has the 64 bytes that it asks for
	}
	return s
}

// Verify returns ErrSignature unless the message was signed with the private key that belongs to public.
func Verify(public, message, signature []byte) error {
	u, err := new(field.Element).SetBytes(public)
	if err != nil {
		return fmt.Errorf("invalid public key: %w", err)
	}
	one := new(field.Element).One()
	y := new(
		field.Element,
	).Multiply(new(field.Element).Subtract(u, one), new(field.Element).Invert(new(field.Element).Add(u, one)))
	if !ed25519.Verify(y.Bytes(), message, signature) {
		return ErrSignature
	}
	return nil
}
