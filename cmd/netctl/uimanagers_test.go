package main

import (
	"net/netip"
	"strings"
	"testing"
)

func TestWithAddress(t *testing.T) {
	for _, c := range [][3]string{
		{"tcp://swarm.example.com:2376", "10.0.0.2", "tcp://10.0.0.2:2376"},
		{"tcp://[2001:db8::1]:4000", "2001:db8::2", "tcp://[2001:db8::2]:4000"},
		{"ssh://root@prod1/run/shoal/shoal.sock", "10.0.0.2", "ssh://root@10.0.0.2/run/shoal/shoal.sock"},
		{"ssh://anna@prod1:2222", "10.0.0.2", "ssh://anna@10.0.0.2:2222"},
		{"ssh://prod1", "2001:db8::2", "ssh://[2001:db8::2]"},
		{"unix:///run/shoal/shoal.sock", "10.0.0.2", ""},
	} {
		if got := withAddress(c[0], netip.MustParseAddr(c[1])); got != c[2] {
			t.Errorf("%s at %s: got %q, want %q", c[0], c[1], got, c[2])
		}
	}
}

func TestUIRejectsUnusableManagers(t *testing.T) {
	t.Setenv("DOCKER_TLS_VERIFY", "")
	for host, want := range map[string]string{
		"10.0.0.2":                   "use ssh://USER@HOST",
		"https://10.0.0.2":           "use ssh://USER@HOST",
		"ssh://root:secret@10.0.0.2": "password",
		"tcp://10.0.0.2:2376":        "requires verified TLS",
	} {
		_, err := new(daemon).netctl(t, "ui", "--no-browser", "--manager", host)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", host, err)
		}
	}
}
