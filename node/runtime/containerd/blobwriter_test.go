package containerd

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/content/proxy"
	"google.golang.org/grpc"
)

// scriptedContent is containerd's side of one write stream. It records "s" for each Send and "r" for each Recv.
type scriptedContent struct {
	contentapi.ContentClient
	contentapi.Content_WriteClient
	// failAt is the number of the request that fails, counted from 1. If closes is set, later calls of Send fail too.
	failAt    int
	closes    bool
	calls     string
	responses []*contentapi.WriteContentResponse
	received  int
}

var errDiskFull = errors.New("no space left on device")

func (c *scriptedContent) Write(context.Context, ...grpc.CallOption) (contentapi.Content_WriteClient, error) {
	return c, nil
}

func (*scriptedContent) CloseSend() error { return nil }

func (c *scriptedContent) Send(r *contentapi.WriteContentRequest) error {
	c.calls += "s"
	if c.closes && len(c.responses) == c.failAt {
		return io.EOF
	}
	c.responses = append(c.responses, &contentapi.WriteContentResponse{Offset: r.Offset + int64(len(r.Data))})
	return nil
}

func (c *scriptedContent) Recv() (*contentapi.WriteContentResponse, error) {
	c.calls += "r"
	c.received++
	if c.received == c.failAt {
		return nil, errDiskFull
	}
	return c.responses[c.received-1], nil
}

// writeThreeBytes sends five requests: the opening, three writes and the commit.
func writeThreeBytes(t *testing.T, server *scriptedContent) error {
	t.Helper()
	w, err := proxy.NewContentStore(pipelinedClient{server}).Writer(t.Context(), content.WithRef("blob"))
	if err != nil {
		return err
	}
	for range 3 {
		if _, err := w.Write([]byte{1}); err != nil {
			return err
		}
	}
	return w.Commit(t.Context(), 3, "")
}

func TestPipelinedStreamStaysOneWriteAhead(t *testing.T) {
	server := &scriptedContent{}
	if err, want := writeThreeBytes(t, server), "srssrsrsrr"; err != nil || server.calls != want {
		t.Errorf("got the calls %s, want %s: %v", server.calls, want, err)
	}
}

func TestPipelinedStreamReportsEveryError(t *testing.T) {
	for _, closes := range []bool{false, true} {
		for failAt := 1; failAt <= 5; failAt++ {
			err := writeThreeBytes(t, &scriptedContent{failAt: failAt, closes: closes})
			if err == nil || !strings.Contains(err.Error(), errDiskFull.Error()) {
				t.Errorf("request %d failed (closes: %t), but the error is %v", failAt, closes, err)
			}
		}
	}
}
