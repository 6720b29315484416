package ca

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"shoal/control/seal"
	"shoal/internal/durable"
)

// identityFile holds key, certificate and root together, so that one rename
// replaces them all or none.
const identityFile = "identity.pem"

// IdentityFile returns the path of the file that SaveIdentity writes into dir.
func IdentityFile(dir string) string { return filepath.Join(dir, identityFile) }

// SaveIdentity writes the credentials into dir (created with mode 0700 if missing) as one file of mode 0600. The file
// is durable when SaveIdentity returns, and a crash leaves the old file or the new one, never a mixture. lock may
// encrypt the file; nil leaves it in the clear.
func SaveIdentity(dir string, c *Credentials, lock *seal.Autolock) error {
	text, err := c.encode()
	if err != nil {
		return err
	}
	if err := durable.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if err := sweepTemporaries(dir); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	if err := lock.Write(IdentityFile(dir), text); err != nil {
		return fmt.Errorf("save identity: %w", err)
	}
	return nil
}

// sweepTemporaries removes the temporary files, with random names, that an earlier version left behind if it died
// while saving.
func sweepTemporaries(dir string) error {
	stale, err := filepath.Glob(filepath.Join(dir, identityFile+".*"))
	if err != nil {
		return err
	}
	for _, path := range stale {
		err = errors.Join(err, os.Remove(path))
	}
	return err
}

// LoadIdentity reads what SaveIdentity wrote. The error is os.ErrNotExist if the node has no identity yet, and
// seal.ErrLocked if lock waits for the unlock key.
func LoadIdentity(dir string, lock *seal.Autolock) (*Credentials, error) {
	path := IdentityFile(dir)
	text, err := lock.Read(path)
	if err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	c, err := decode(text)
	if err != nil {
		return nil, fmt.Errorf("load identity from %s: %w", path, err)
	}
	return c, nil
}

// SavedAt returns when the identity in dir was saved, by this machine's clock. It returns now if that time is unknown
// or in the future.
func SavedAt(dir string, now time.Time) time.Time {
	info, err := os.Stat(filepath.Join(dir, identityFile))
	if err != nil || info.ModTime().After(now) {
		return now
	}
	return info.ModTime()
}
