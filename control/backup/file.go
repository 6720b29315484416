// Package backup writes the cluster state to a backup, reads a backup, and computes the operations that restore it. It
// never proposes those operations or opens files.
package backup

import (
	"compress/gzip"
	"fmt"
	"io"

	"shoal/control/api"
	"shoal/control/store"
)

// maxBytes bounds the unpacked size of a backup: enough for some hundred thousand tasks.
const maxBytes = 4 << 30

// Write writes the state as a gzip file, whose checksum (RFC 1952) reveals damage. The file contains the cluster's
// keys: whoever has it can sign certificates.
func Write(w io.Writer, v *store.View) error {
	if v.Cluster() == nil {
		return api.Errorf(api.Unavailable, "there is no cluster state to save yet")
	}
	packed := gzip.NewWriter(w)
	if err := v.Save(packed); err != nil {
		return err
	}
	if err := packed.Close(); err != nil {
		return fmt.Errorf("finish writing the backup: %w", err)
	}
	return nil
}

// Read reads a backup that Write wrote. If the file is damaged, cut short or no backup, the error is api.Invalid.
func Read(r io.Reader) (*store.Store, error) {
	packed, err := gzip.NewReader(r)
	if err != nil {
		return nil, api.Errorf(api.Invalid, "the file is not a backup from `netctl snapshot save`: %w", err)
	}
	saved := store.New()
	if err := saved.Restore(io.LimitReader(packed, maxBytes)); err != nil {
		return nil, api.Errorf(api.Invalid, "the backup is damaged: %w", err)
	}
	if saved.View().Cluster() == nil {
		return nil, api.Errorf(api.Invalid, "the backup contains no cluster")
	}
	return saved, nil
}
