package main

import (
	"net/http"
	"strings"
	"testing"
)

// TestNodeMessages checks that the table of nodes is followed by what they report, unless a program reads it.
func TestNodeMessages(t *testing.T) {
	const closed = "port 7946/tcp of this node: closed to the other nodes"
	d := &daemon{status: http.StatusOK, answer: "{}", answers: map[string]string{"nodes": `[
		{"ID": "n1", "Description": {"Hostname": "h1"}, "Status": {"State": "ready"}},
		{"ID": "n2", "Description": {"Hostname": "h2"}, "Status": {"State": "ready", "Message": "` + closed + `"}}]`}}
	for _, row := range []struct {
		args string
		told bool
	}{{"node ls", true}, {"node ls -q", false}, {"node ls --format {{.ID}}", false}} {
		out, err := d.netctl(t, strings.Fields(row.args)...)
		if err != nil || strings.Contains(out, "h2: "+closed) != row.told || strings.Contains(out, "h1: ") {
			t.Errorf("%s: %v\n%s", row.args, err, out)
		}
	}
}
