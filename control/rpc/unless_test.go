package rpc

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"

	"shoal/control/ca"
)

// TestCallUnless: a call that still waits for its connection ends with its reason, and may be repeated elsewhere.
func TestCallUnless(t *testing.T) {
	moot, end := context.WithCancel(t.Context())
	dialEnded := make(chan struct{})
	c := NewJoinClient(ca.Token{}, func(ctx context.Context, _, _ string) (net.Conn, error) {
		end()
		<-ctx.Done()
		close(dialEnded)
		return nil, ctx.Err()
	})
	defer c.Close()
	err := c.CallUnless(t.Context(), moot, "127.0.0.1:1", http.MethodPost, "/", nil, nil)
	select {
	case <-dialEnded:
		t.Error("the call has waited for the dial")
	default:
	}
	if !errors.As(err, new(*NotSentError)) {
		t.Errorf("the error is %v", err)
	}
}
