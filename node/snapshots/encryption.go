package snapshots

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"filippo.io/age"

	"shoal/control/api"
	"shoal/control/backup"
	"shoal/control/seal"
	"shoal/control/store"
)

// UnlockKeyHeader is the HTTP header with the unlock key of a restore request. A query parameter could reach logs.
const UnlockKeyHeader = "X-Shoal-Unlock-Key"

// A sealed snapshot is an age file whose passphrase is the unlock key. It depends on no other file of the manager, and
// `age --decrypt` can open it for a release that predates sealed snapshots.
const (
	ageHeader    = "age-encryption.org/v1\n"
	sealedHeader = ageHeader + "-> scrypt "
	// workFactor is low because an unlock key has 256 random bits. The default would take 256 MiB of memory.
	workFactor = 10
)

func isSealed(content []byte) bool { return bytes.HasPrefix(content, []byte(sealedHeader)) }

// Encode returns a snapshot of the state, which is sealed if the cluster uses autolock.
func Encode(v *store.View) ([]byte, error) {
	var content bytes.Buffer
	if err := backup.Write(&content, v); err != nil {
		return nil, err
	}
	return sealWith(content.Bytes(), v.Cluster().UnlockKey)
}

// sealWith encrypts the content, unless the key is empty.
func sealWith(content, key []byte) ([]byte, error) {
	if len(key) == 0 {
		return content, nil
	}
	recipient, err := age.NewScryptRecipient(seal.FormatUnlockKey(key))
	if err != nil {
		return nil, err
	}
	recipient.SetWorkFactor(workFactor)
	return encrypt(content, recipient)
}

func unseal(r io.Reader, key []byte) (io.Reader, error) {
	identity, err := age.NewScryptIdentity(seal.FormatUnlockKey(key))
	if err != nil {
		return nil, err
	}
	identity.SetMaxWorkFactor(workFactor)
	return age.Decrypt(r, identity)
}

// openWith reverses sealWith. It returns false if the content is damaged or none of the keys opens it.
func openWith(content []byte, keys [][]byte) ([]byte, bool) {
	if !isSealed(content) {
		return content, true
	}
	for _, key := range keys {
		if r, err := unseal(bytes.NewReader(content), key); err == nil {
			plain, err := io.ReadAll(r)
			return plain, err == nil
		}
	}
	return nil, false
}

// Read reads a snapshot. It opens a sealed snapshot with the unlock key that the user has entered or, if that is "",
// with the node's key.
func Read(r io.Reader, entered string, key []byte) (*store.Store, error) {
	buffered := bufio.NewReader(r)
	start, err := buffered.Peek(len(sealedHeader))
	switch {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, fmt.Errorf("read the snapshot: %w", err)
	case isSealed(start):
		return readSealed(buffered, entered, key)
	case bytes.HasPrefix(start, []byte(ageHeader)):
		return nil, api.Errorf(api.Invalid,
			"the snapshot is encrypted to an age recipient: pass the file with the private key to --identity")
	case entered != "":
		return nil, api.Errorf(api.Invalid, "the snapshot is not sealed with an unlock key: omit --unlock-key-file")
	}
	return backup.Read(buffered)
}

func readSealed(r io.Reader, entered string, key []byte) (_ *store.Store, err error) {
	if entered != "" {
		if key, err = seal.ParseUnlockKey(entered); err != nil {
			return nil, api.Errorf(api.Invalid, "%w: use the output of `docker swarm unlock-key -q`", err)
		}
	}
	if len(key) == 0 {
		return nil, api.Errorf(api.Invalid,
			"the snapshot is sealed by autolock: pass the swarm's unlock key with --unlock-key-file")
	}
	plain, err := unseal(r, key)
	if errors.Is(err, age.ErrIncorrectIdentity) {
		return nil, api.Errorf(api.Invalid, "the snapshot is sealed with another unlock key: use --unlock-key-file "+
			"with the key that was valid when the file was copied from its manager")
	}
	if err != nil {
		return nil, api.Errorf(api.Invalid, "the snapshot is damaged, or was not sealed by autolock: %w", err)
	}
	saved, err := backup.Read(plain)
	if err != nil {
		return nil, err
	}
	// The state can be older than the key. A restore must neither turn autolock off nor bring back a replaced key.
	cluster := *saved.View().Cluster()
	cluster.UnlockKey, cluster.Spec.EncryptionConfig.AutoLockManagers = key, true
	return saved, saved.Commit(saved.View().Index()+1, cluster.UpdatedAt, []api.Op{api.Update(&cluster)})
}
