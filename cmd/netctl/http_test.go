package main

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// words collapses the padding of tables.
func words(text string) string {
	var lines []string
	for line := range strings.Lines(text) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return strings.Join(lines, "\n")
}

func TestHTTPList(t *testing.T) {
	d := &daemon{status: http.StatusOK, answer: `[
	{"Host":"a.example","Service":"web","Port":80,"Percent":95,"ReadyTasks":1,"DesiredTasks":2,"TLS":"acme",
		"Error":"no DNS\nrecord"},
	{"Host":"a.example","Path":"/api","Service":"api","Port":81,"Percent":100,"TLS":"acme","Error":"no DNS\nrecord"},
	{"Host":"b.example","Service":"web","RedirectTo":"a.example","TLS":"internal","NotAfter":"2999-01-02T00:00:00Z"},
	{"Host":"c.example","Service":"c","Port":80,"Percent":100,"TLS":"secret:c","NotAfter":"2001-01-02T00:00:00Z"},
	{"Host":"d.example","Service":"d","Port":80,"Percent":100,"TLS":"acme"},
	{"Host":"d2.example","Service":"d","Port":80,"Percent":100,"TLS":"secret:d","NotAfter":"2999-01-02T00:00:00Z",
		"Warning":"incomplete"},
	{"Host":"e.example","Service":"e","Port":80,"Percent":100,"TLS":"off","Auth":"basic"}]`}
	const want = `HOST SERVICE TARGET READY TLS CERTIFICATE AUTH
a.example web port 80 (95%) 1/2 acme missing none
a.example/api api port 81 0/0 acme missing none
b.example web redirect to a.example 0/0 internal valid until 2999-01-02 none
c.example c port 80 0/0 secret:c expired on 2001-01-02 none
d.example d port 80 0/0 acme pending none
d2.example d port 80 0/0 secret:d expires on 2999-01-02 (warning) none
e.example e port 80 0/0 off - basic
error: a.example: no DNS record
warning: d2.example: incomplete`
	if got, err := d.netctl(t, "http", "ls"); err != nil || words(got) != want {
		t.Errorf("got %v and\n%s", err, got)
	}
}

func TestHTTPCommands(t *testing.T) {
	empty := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ command, routes, want, wantErr string }{
		{"http ca", "", "PEM", ""},
		{"http setup", "", "Ports: 80 (HTTP), 8443 (HTTPS)", ""},
		{"http setup --directory-ca " + empty, "", "", "is empty"},
		{"http renew A.example", `[{"Host":"a.example","NotAfter":"2999-01-02T00:00:00Z"}]`,
			"a.example: valid until 2999-01-02", ""},
		{"http renew a.example", `[{"Host":"a.example","Error":"rejected"}]`, "", "rejected"},
		{"http renew a.example", `[]`, "", "was removed"},
		{"http rotate-key", "", "replaced the key", ""},
		{"http rotate-ca", "", "still signs all certificates", ""},
		{"http rotate-ca --finish", "", "Remove the previous root", ""},
		{"network extend-ingress", "", "10.0.1.0/24", ""},
	} {
		d := &daemon{status: http.StatusOK, answers: map[string]string{
			"http": c.routes, "ca": `{"Certificate":"PEM\n"}`, "renew": `{"Host":"a.example"}`,
			"settings": `{"HTTPSPort":8443}`, "subnets": `{"Subnet":"10.0.1.0/24"}`,
			"rotate-key": `{"KeyChange":"replaced the key"}`, "rotate-ca": `{}`,
		}}
		got, err := d.netctl(t, strings.Fields(c.command)...)
		if !strings.Contains(words(got), c.want) || (err == nil) != (c.wantErr == "") ||
			err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%s: got %q, %v", c.command, got, err)
		}
	}
}

func TestHTTPRevokeReportsEachName(t *testing.T) {
	d := &daemon{status: http.StatusOK, answers: map[string]string{
		"revoke":      `{"Hosts":["a.example","b.example"]}`,
		"revocations": `[{"Host":"b.example","Error":"rejected"},{"Host":"other.example"}]`,
	}}
	got, err := d.netctl(t, "http", "revoke", "--all")
	if got != "a.example: revoked\n" || err == nil || !strings.Contains(err.Error(), "b.example: rejected") {
		t.Errorf("got %q, %v", got, err)
	}
}
