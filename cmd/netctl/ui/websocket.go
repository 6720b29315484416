package ui

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/coder/websocket"
	"github.com/coder/websocket/wsjson"

	"shoal/internal/wait"
)

const (
	// pingEvery keeps proxies from closing a quiet WebSocket, and makes TCP notice a browser that has gone.
	pingEvery = 25 * time.Second
	// messageBytesMax bounds a message from the page, such as a text that is pasted into a shell.
	messageBytesMax = 1 << 20
)

func isSocket(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
}

type socket struct{ *websocket.Conn }

// withSocket accepts a WebSocket, and closes it when use returns.
func withSocket(w http.ResponseWriter, r *http.Request, use func(context.Context, socket)) {
	// checkSource has compared the origin, with its scheme and port.
	c, err := websocket.Accept(w, r, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return // Accept has answered
	}
	c.SetReadLimit(messageBytesMax)
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	go func() {
		for wait.Sleep(ctx, pingEvery) == nil && c.Ping(ctx) == nil {
			continue
		}
	}()
	use(ctx, socket{c})
	_ = c.Close(websocket.StatusNormalClosure, "")
}

// say sends a text message.
func (s socket) say(ctx context.Context, o outcome) error { return wsjson.Write(ctx, s.Conn, o) }

// copyFrom sends what it reads as binary messages, until the end.
func (s socket) copyFrom(ctx context.Context, from io.Reader) error {
	_, err := io.Copy(writerFunc(func(p []byte) (int, error) {
		return len(p), s.Write(ctx, websocket.MessageBinary, p)
	}), from)
	return err
}

type writerFunc func([]byte) (int, error)

// Write implements io.Writer.
func (f writerFunc) Write(p []byte) (int, error) { return f(p) }
