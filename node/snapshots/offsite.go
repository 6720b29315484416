package snapshots

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"
)

// An off-site snapshot starts with a line that contains offsiteHeader and an age identity, which is encrypted with the
// user's password and encoded as base64. An age file for that identity follows. The managers thus need no password.
const offsiteHeader = "shoal-backup-key "

// NewOffsiteKey returns the key for EncryptOffsite. It contains a public key and the encrypted identity.
func NewOffsiteKey(password string) ([]byte, error) {
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // The key type is part of the stored format.
	if err != nil {
		return nil, err
	}
	recipient, err := age.NewScryptRecipient(password)
	if err != nil {
		return nil, err
	}
	wrapped, err := encrypt([]byte(identity.String()+"\n"), recipient)
	return fmt.Appendf(nil, "%s %s", identity.Recipient(), base64.StdEncoding.EncodeToString(wrapped)), err
}

// EncryptOffsite encrypts a snapshot, so that only the password of the key opens it.
func EncryptOffsite(content, key []byte) ([]byte, error) {
	public, wrapped, _ := strings.Cut(string(key), " ")
	recipient, err := age.ParseX25519Recipient(public) //nolint:staticcheck // Clusters store such keys.
	if err != nil {
		return nil, errors.New("the key for the cluster's snapshot is invalid: run `netctl backup schedule` again")
	}
	encrypted, err := encrypt(content, recipient)
	return append([]byte(offsiteHeader+wrapped+"\n"), encrypted...), err
}

// DecryptOffsite reverses EncryptOffsite. It returns any other snapshot unchanged, and then does not call password.
func DecryptOffsite(r io.Reader, password func() (string, error)) (io.Reader, error) {
	buffered := bufio.NewReader(r)
	if start, err := buffered.Peek(len(offsiteHeader)); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("read the snapshot: %w", err)
	} else if string(start) != offsiteHeader {
		return buffered, nil
	}
	passphrase, err := password()
	if err != nil {
		return nil, fmt.Errorf("the snapshot is encrypted with the password of its restic repository: %w", err)
	}
	identity, err := readIdentity(buffered, passphrase)
	if errors.Is(err, age.ErrIncorrectIdentity) {
		return nil, errors.New("the snapshot is encrypted with another password: save it with `restic dump --tag " +
			"cluster latest /cluster`, and restore that file with the password that `netctl backup schedule` used")
	}
	var content []byte
	if err == nil {
		content, err = decrypt(buffered, identity)
	}
	if err != nil {
		return nil, fmt.Errorf("the snapshot is damaged: %w", err)
	}
	return bytes.NewReader(content), nil
}

func readIdentity(r *bufio.Reader, passphrase string) (age.Identity, error) {
	line, err := r.ReadSlice('\n') // the size of the buffer bounds the line
	if err != nil {
		return nil, err
	}
	outer, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return nil, err
	}
	outer.SetMaxWorkFactor(20) // 1 GiB of memory
	text, err := decrypt(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(line[len(offsiteHeader):])), outer)
	if err != nil {
		return nil, err
	}
	return age.ParseX25519Identity(strings.TrimSpace(string(text)))
}

func encrypt(content []byte, recipient age.Recipient) ([]byte, error) {
	encrypted, err := age.EncryptReader(bytes.NewReader(content), recipient)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(encrypted)
}

func decrypt(r io.Reader, identity age.Identity) ([]byte, error) {
	plain, err := age.Decrypt(r, identity)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(plain)
}
