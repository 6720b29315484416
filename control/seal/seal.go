// Package seal encrypts and authenticates the data that a manager stores on disk. It owns the node's encryption keys,
// the file that stores them, and autolock, which protects key files with the swarm's unlock key. It never interprets
// the data that it encrypts.
package seal

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/crypto/chacha20poly1305"
)

// Overhead is how many bytes longer than the text a sealed text is: the key's number, a random nonce, and the tag.
const Overhead = numberLength + chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead

const numberLength = 4

// ErrDamaged means that a sealed text was changed, was sealed for another place, or needs a key that is missing.
var ErrDamaged = errors.New("the encrypted data is damaged or the key is wrong")

// key is one of the node's keys, identified by its number.
type key struct {
	Number uint32
	Secret []byte
}

// Keys are the keys of one node. The newest one seals. The older ones open what they sealed before.
type Keys struct {
	keys  []key // the newest last, never empty
	aeads map[uint32]cipher.AEAD
}

// NewKeys returns Keys with one new key.
func NewKeys() *Keys {
	k, err := keysOf([]key{newKey()})
	if err != nil {
		panic(err) // a new key has the right length
	}
	return k
}

// newKey returns a random key. Its number is random too, so that Open can tell text sealed with a lost key from
// damaged text.
func newKey() key {
	number, secret := make([]byte, numberLength), make([]byte, chacha20poly1305.KeySize)
	rand.Read(number) // it never fails
	rand.Read(secret)
	return key{Number: binary.BigEndian.Uint32(number), Secret: secret}
}

func keysOf(keys []key) (*Keys, error) {
	if len(keys) == 0 {
		return nil, errors.New("no encryption key found")
	}
	k := &Keys{keys: keys, aeads: map[uint32]cipher.AEAD{}}
	for _, one := range keys {
		aead, err := chacha20poly1305.NewX(one.Secret)
		if err != nil {
			return nil, fmt.Errorf("load key %d: %w", one.Number, err)
		}
		k.aeads[one.Number] = aead
	}
	return k, nil
}

// Seal encrypts the text for a place, such as the name of a file. Only Open with the same place decrypts it, so that
// sealed text cannot be moved to another place.
func (k *Keys) Seal(text, place []byte) []byte {
	number := k.keys[len(k.keys)-1].Number
	out := make([]byte, numberLength+chacha20poly1305.NonceSizeX, len(text)+Overhead)
	binary.BigEndian.PutUint32(out, number)
	nonce := out[numberLength:]
	rand.Read(nonce) // it never fails
	return k.aeads[number].Seal(out, nonce, text, place)
}

// Open decrypts a text that was sealed for the place.
func (k *Keys) Open(sealed, place []byte) ([]byte, error) {
	if len(sealed) < Overhead {
		return nil, fmt.Errorf("%w: the encrypted data is only %d bytes long", ErrDamaged, len(sealed))
	}
	number := binary.BigEndian.Uint32(sealed)
	aead := k.aeads[number]
	if aead == nil {
		return nil, fmt.Errorf("%w: key %d is missing on this node", ErrDamaged, number)
	}
	nonce, rest := sealed[numberLength:numberLength+chacha20poly1305.NonceSizeX],
		sealed[numberLength+chacha20poly1305.NonceSizeX:]
	text, err := aead.Open(nil, nonce, rest, place)
	if err != nil {
		return nil, ErrDamaged
	}
	return text, nil
}

// keyFile is the content of the file with the node's keys.
type keyFile struct {
	Keys []key
}

// OpenFile returns the keys in the file. If there is no file, it makes one with a new key. lock may encrypt the file;
// nil leaves it in the clear.
func OpenFile(path string, lock *Autolock) (*Keys, error) {
	raw, err := lock.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		k := NewKeys()
		return k, k.save(path, lock)
	}
	var content keyFile
	if err == nil {
		err = json.Unmarshal(raw, &content)
	}
	if err != nil {
		return nil, fmt.Errorf("load the encryption keys from %s: %w", path, err)
	}
	k, err := keysOf(content.Keys)
	if err != nil {
		return nil, fmt.Errorf("load the encryption keys from %s: %w", path, err)
	}
	return k, nil
}

func (k *Keys) save(path string, lock *Autolock) error {
	raw, err := json.Marshal(keyFile{Keys: k.keys})
	if err != nil {
		return err
	}
	if err := lock.Write(path, raw); err != nil {
		return fmt.Errorf("save the encryption keys: %w", err)
	}
	return nil
}
