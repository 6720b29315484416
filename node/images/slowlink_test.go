package images

import (
	"context"
	"io"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal/internal/wait"
)

// slowLink sends 32 KiB per interval.
type slowLink struct {
	Cluster
	interval time.Duration
}

func (l slowLink) Open(ctx context.Context, _, _ string, _ url.Values) (io.ReadCloser, error) {
	r, w := io.Pipe()
	go func() {
		for wait.Sleep(ctx, l.interval) == nil {
			if _, err := w.Write(make([]byte, 32<<10)); err != nil {
				return
			}
		}
		w.CloseWithError(ctx.Err())
	}()
	return r, nil
}

func TestSlowSourceIsUsedAndStalledSourceIsGivenUp(t *testing.T) {
	for interval, works := range map[time.Duration]bool{time.Second: true, time.Minute: false} {
		synctest.Test(t, func(t *testing.T) {
			transfer := newTransfer(slowLink{interval: interval}, "app", []offer{{}})
			if _, err := transfer.piece(t.Context(), ocispec.Descriptor{}, 0, pieceSize); (err == nil) != works {
				t.Errorf("32 KiB per %s: got the error %v", interval, err)
			}
		})
	}
}
