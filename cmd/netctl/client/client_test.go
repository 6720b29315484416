package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"shoal/control/api"
	"shoal/control/api/routes"
	"shoal/control/dockerapi/wire"
)

// handlerTransport serves requests without a connection.
type handlerTransport struct{ http.Handler }

func (h handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Result(), r.Context().Err()
}

// serving returns a client of a daemon that has only the route routes.AddressMove.
func serving(h wire.Handler) Client {
	router := wire.NewRouter(slog.New(slog.DiscardHandler))
	router.Handle(routes.AddressMove, h)
	return Client{Transport: handlerTransport{router}}
}

func TestRequestEncoding(t *testing.T) {
	c := serving(func(w http.ResponseWriter, r *http.Request, vars map[string]string) error {
		var body []byte
		if r.Body != nil {
			body, _ = io.ReadAll(r.Body) // a short read fails the comparison
		}
		seen := fmt.Sprintf("%s|%s|%s|%s", vars["name"], r.URL.RawQuery, r.Header.Get("Content-Type"), body)
		return wire.WriteJSON(w, http.StatusOK, api.Address{ID: seen})
	})
	for _, test := range []struct {
		body any
		want string
	}{
		{nil, "|"},
		{[]byte{}, "|"},
		{[]byte("{ }"), "application/json|{ }"},
		{struct{ A int }{1}, `application/json|{"A":1}`},
		{strings.NewReader("archive"), "|archive"},
	} {
		got, err := AddressMove.Send(t.Context(), c, url.Values{"node": {" n1\r"}}, test.body, "a?b%")
		if want := "a?b%|node=n1|" + test.want; err != nil || got.ID != want {
			t.Errorf("body %T: %q, %v; want %q", test.body, got.ID, err, want)
		}
	}
}

func TestErrorCauses(t *testing.T) {
	for _, test := range []struct {
		sent, cause error
	}{
		{api.NodeDown("n1"), ErrNodeDown},
		{api.NodeDownError{Err: api.Errorf(api.Unavailable, "other words")}, ErrNodeDown},
		{api.Errorf(api.Unavailable, "node n1 is down: use docker service ps"), ErrNodeDown},
		{api.Errorf(api.Forbidden, "POST /containers/x/forward cannot be forwarded to another node"), ErrNotForwarded},
		{api.Errorf(api.NotFound, "address page not found"), nil},
		{api.Errorf(api.Invalid, "name %q is invalid", "a is down: b"), nil},
	} {
		c := serving(func(http.ResponseWriter, *http.Request, map[string]string) error { return test.sent })
		_, err := AddressMove.Call(t.Context(), c, nil, "web")
		if StatusOf(err) != wire.StatusOf(test.sent) || err.Error() != test.sent.Error() ||
			!errors.Is(errors.Unwrap(err), test.cause) {
			t.Errorf("%v: got %v with status %d and cause %v", test.sent, err, StatusOf(err), errors.Unwrap(err))
		}
	}
	if _, err := Overview.Call(t.Context(), serving(nil), nil); !errors.Is(err, ErrNoRoute) {
		t.Errorf("a route that the daemon does not have: %v", err)
	}
}

func TestLimits(t *testing.T) {
	large := serving(func(w http.ResponseWriter, _ *http.Request, _ map[string]string) error {
		return wire.WriteJSON(w, http.StatusOK, api.Address{ID: strings.Repeat("a", 1<<20)})
	})
	large.ResponseMax = 1 << 20
	if _, err := AddressMove.Call(t.Context(), large, nil, "web"); !strings.Contains(fmt.Sprint(err), "1 MiB limit") {
		t.Errorf("a large response: %v", err)
	}
	upgrade := NewRequest(routes.AddressMove, nil, "web")
	upgrade.Upgrade = true
	if _, err := large.Open(t.Context(), upgrade); !strings.Contains(fmt.Sprint(err), "instead of a stream") {
		t.Errorf("a response without an upgrade: %v", err)
	}
	silent := serving(func(_ http.ResponseWriter, r *http.Request, _ map[string]string) error {
		<-r.Context().Done()
		return nil
	})
	silent.Timeout = time.Millisecond
	_, err := AddressMove.Call(t.Context(), silent, nil, "web")
	if !errors.Is(err, context.DeadlineExceeded) || StatusOf(err) != 0 {
		t.Errorf("no response: %v", err)
	}
}
