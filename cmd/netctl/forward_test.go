package main

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestForwardFailsAtStart(t *testing.T) {
	const running = `[{"ID":"t1","Slot":1,"Status":{"State":"running"}}]`
	for _, row := range []struct{ port, tasks, message, want string }{
		{"53/udp", running, "", "carries only TCP"},
		{"0", running, "", `invalid port "0"`},
		{"65536:80", running, "", "invalid port"},
		{"0.0.0.0:80:80", running, "", "invalid port"},
		{"80", `[{"ID":"t1","Status":{"State":"starting"}}]`, "", "service db has no ready task"},
		{"80", running, "page not found", "upgrade shoald on the manager"},
		{"80/tcp", running, "POST /containers/c/forward cannot be forwarded to another node", "shoald on that node"},
		{"8080:80", running, "user rita may not call", "cannot forward to task db.1: user rita may not call"},
	} {
		d := &daemon{status: http.StatusOK, answer: `{"message":"` + row.message + `"}`,
			answers:  map[string]string{"db": `{"ID":"s1","Spec":{"Name":"db"}}`, "tasks": row.tasks},
			statuses: map[string]int{"forward": http.StatusForbidden}}
		if row.message == "page not found" {
			d.statuses["forward"] = http.StatusNotFound
		}
		if _, err := d.netctl(t, "forward", "db", row.port); err == nil || !strings.Contains(err.Error(), row.want) {
			t.Errorf("%s: got %v, want %q", row.port, err, row.want)
		}
	}
	_, err := (&daemon{status: http.StatusNotFound, answer: "{}"}).netctl(t, "forward", "db", "80")
	if err == nil || !strings.Contains(err.Error(), "no such service: db") {
		t.Errorf("an unknown service returned %v", err)
	}
}

func TestForwardWithALocalPortInUse(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		other, err := net.Listen("tcp", address)
		if err != nil {
			continue // the machine has no IPv6
		}
		defer other.Close()
		taken := other.Addr().(*net.TCPAddr).Port
		p := forwardedPort{local: uint16(taken), target: 80, explicit: true}
		if err := p.listen(io.Discard); err == nil || !strings.Contains(err.Error(), "use 0:80") {
			t.Errorf("%s: an explicit port returned %v", address, err)
		}
		p.explicit = false
		if err := p.listen(io.Discard); err != nil {
			t.Fatal(err)
		}
		for _, l := range p.listeners {
			if at := l.Addr().(*net.TCPAddr); at.Port == taken || !at.IP.IsLoopback() {
				t.Errorf("%s: netctl listens on %s", address, at)
			}
			l.Close()
		}
	}
}
