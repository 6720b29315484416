package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestTunnelsPrintsPathsBeforeEncryptedNetworks(t *testing.T) {
	for response, want := range map[string]string{
		`{}`: "key epoch: 0 DEVICE PORT",
		`{"Paths":[{"Peer":"a","Up":true,"Endpoint":"192.0.2.1:7949","RoundTrip":2000000}],"Devices":[{}]}`: "PEER " +
			"PATH ENDPOINT ROUND TRIP a direct 192.0.2.1:7949 2.0 ms Encrypted overlay networks: key epoch: 0 DEVICE",
		`{"Paths":[{"Peer":"a"}],"Missing":"no module"}`: "PEER PATH ENDPOINT ROUND TRIP a down - - A path is down.",
	} {
		out, err := (&daemon{status: http.StatusOK, answer: response}).netctl(t, "tunnels")
		if err != nil || !strings.HasPrefix(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("%s: got %q, %v", response, out, err)
		}
	}
}
