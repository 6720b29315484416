// Package inbox receives notifications in the JSON format, for tests. It never sends a request.
package inbox

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"sync"

	"shoal/control/api"
)

// Inbox is an HTTP server that keeps the messages that it has accepted.
type Inbox struct {
	*httptest.Server
	mu       sync.Mutex
	messages []api.Notification
}

// Listen starts an inbox on a free port. accept may be nil. If it returns false, the response has the status 503.
func Listen(addr netip.Addr, accept func() bool) (*Inbox, error) {
	listener, err := net.Listen("tcp", netip.AddrPortFrom(addr, 0).String())
	if err != nil {
		return nil, err
	}
	in := &Inbox{}
	handler := func(w http.ResponseWriter, r *http.Request) {
		var m api.Notification
		switch {
		case r.Method != http.MethodPost || json.NewDecoder(r.Body).Decode(&m) != nil || len(m.Alerts) == 0:
			w.WriteHeader(http.StatusBadRequest)
		case accept != nil && !accept():
			w.WriteHeader(http.StatusServiceUnavailable)
		default:
			in.mu.Lock()
			defer in.mu.Unlock()
			in.messages = append(in.messages, m)
		}
	}
	in.Server = &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(handler)}}
	in.Start()
	return in, nil
}

// Messages returns the messages in the order of their arrival.
func (in *Inbox) Messages() []api.Notification {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.messages)
}

// Alerts returns the alerts of all messages. It ignores a message that was repeated with the same ID.
func (in *Inbox) Alerts() (alerts []api.Alert) {
	seen := map[string]bool{}
	for _, m := range in.Messages() {
		if !seen[m.ID] {
			alerts = append(alerts, m.Alerts...)
		}
		seen[m.ID] = true
	}
	return alerts
}

// Has returns an error unless an alert with the state and the code has arrived.
func (in *Inbox) Has(state api.AlertState, code api.ProblemCode) error {
	alerts := in.Alerts()
	if !slices.ContainsFunc(alerts, func(a api.Alert) bool { return a.State == state && a.Code == code }) {
		return fmt.Errorf("%s is not %s in %+v", code, state, alerts)
	}
	return nil
}
