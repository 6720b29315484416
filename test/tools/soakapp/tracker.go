package main

import (
	"net"
	"net/http"
	"sync"
)

// tracker knows the connections that have a request or wait for their first request.
type tracker struct{ conns sync.Map }

func (t *tracker) track(c net.Conn, state http.ConnState) {
	if state == http.StateNew || state == http.StateActive {
		t.conns.Store(c, true)
	} else {
		t.conns.Delete(c)
	}
}

func (t *tracker) busy() bool {
	for range t.conns.Range {
		return true
	}
	return false
}
