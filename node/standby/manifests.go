package standby

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// manifestCache contains the manifests that the targets of a source have, in files without names. A manifest has 0.3%
// of its volume's size, so a target sends only its checksum. The cache is empty after a restart.
type manifestCache struct {
	mu      sync.Mutex
	entries map[cacheKey]cachedManifest
}

// cacheKey selects the manifest of an offer or of a pass. They differ after a round has failed.
type cacheKey struct {
	standbyID string
	volume    int
	ofOffer   bool
}

type cachedManifest struct {
	sum  []byte
	file *os.File
}

// manifestSum returns the SHA-256 checksum of a manifest.
func manifestSum(f *os.File) ([]byte, error) {
	sum := sha256.New()
	_, err := io.Copy(sum, fromStart(f))
	return sum.Sum(nil), err
}

func fromStart(f *os.File) io.Reader { return io.NewSectionReader(f, 0, spoolBytesMax) }

func duplicate(f *os.File) (*os.File, error) {
	fd, err := unix.FcntlInt(f.Fd(), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open a manifest: %w", err)
	}
	return os.NewFile(uintptr(fd), f.Name()), nil
}

// open returns one of a volume's two manifests for the caller to close, or nil.
func (m *manifestCache) open(key cacheKey, sum []byte) (*os.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, key.ofOffer = range []bool{true, false} {
		if e, found := m.entries[key]; found && string(e.sum) == string(sum) {
			return duplicate(e.file)
		}
	}
	return nil, nil
}

// put replaces a manifest. The caller still closes f.
func (m *manifestCache) put(key cacheKey, sum []byte, f *os.File) error {
	kept, err := duplicate(f)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if old, found := m.entries[key]; found {
		err = old.file.Close()
	}
	m.entries[key] = cachedManifest{sum, kept}
	return err
}

// retain removes the manifests of all copies that are not wanted.
func (m *manifestCache) retain(wanted func(standbyID string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.entries, func(key cacheKey, e cachedManifest) bool {
		if wanted(key.standbyID) {
			return false
		}
		_ = e.file.Close() // the content is no longer needed
		return true
	})
}

// errUnknownManifest makes the target repeat a request with its manifests.
var errUnknownManifest = errors.New("the source does not have the copy's manifests")
