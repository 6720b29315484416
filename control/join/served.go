package join

import (
	"context"
	"net/http"
	"sync"

	"shoal/control/rpc"
)

// Served tells the process that relays a connection to the control port which tunnel node has used it. The relay
// cannot read the connection, and must not trust the machine's own claim. The zero value is ready to use.
type Served struct{ byAddr sync.Map }

// Watch observes the connection from an address. The returned function ends that, and returns the node's ID or "".
func (s *Served) Watch(addr string) func() string {
	s.byAddr.Store(addr, "")
	return func() string {
		value, _ := s.byAddr.LoadAndDelete(addr)
		id, _ := value.(string)
		return id
	}
}

func (s *Served) record(ctx context.Context, nodeID string) {
	if s != nil {
		s.byAddr.CompareAndSwap(remoteAddr(ctx), "", nodeID)
	}
}

type remoteAddrKey struct{}

// withRemoteAddr provides remoteAddr to a handler.
func withRemoteAddr(h rpc.Handler) rpc.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		return h(w, r.WithContext(context.WithValue(r.Context(), remoteAddrKey{}, r.RemoteAddr)))
	}
}

func remoteAddr(ctx context.Context) string {
	addr, _ := ctx.Value(remoteAddrKey{}).(string)
	return addr
}
