package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestNetworkUpdateFlags(t *testing.T) {
	for _, tt := range []struct {
		add, remove []string
		want        string
	}{
		{[]string{"shoal.allow.from=\"stack, proxy/*\"\r"}, []string{"shoal.allow.mode\r"},
			"{map[shoal.allow.from:stack, proxy/*] [shoal.allow.mode]} <nil>"},
		{[]string{"shoal.allow.from"}, nil, "use KEY=VALUE"},
		{[]string{"shoal.allow.from=a", "shoal.allow.from=b"}, nil, "specified twice"},
		{nil, nil, "specify --label-add or --label-rm"},
	} {
		if got := fmt.Sprint(networkUpdateOf(tt.add, tt.remove)); !strings.Contains(got, tt.want) {
			t.Errorf("%q, %q: got %s, want %s", tt.add, tt.remove, got, tt.want)
		}
	}
}

func TestNetworkUpdateWarnsAboutEntries(t *testing.T) {
	const rules = `{"Rules":[
	{"Service":"a","Network":"public","Inherited":true,"Entries":[{"Entry":"proxy","Warning":"why"}]},
	{"Service":"b","Network":"public","Inherited":true,"Entries":[{"Entry":"proxy","Warning":"why"}]},
	{"Service":"c","Network":"public","Entries":[{"Entry":"own","Warning":"why"}]},
	{"Service":"d","Network":"other","Inherited":true,"Entries":[{"Entry":"proxy","Warning":"why"}]}]}`
	for response, want := range map[string]string{
		rules: "warning: a, b: the entry proxy selects nothing: why\n" +
			"note: an entry for a client that you deploy later takes effect at that time\nn1\n",
		"{}": "n1\n", "page not found": "n1\n",
	} {
		d := &daemon{status: http.StatusOK, answer: `{"Name":"public"}`, answers: map[string]string{"rules": response}}
		got, err := d.netctl(t, "network", "update", "--label-add", "shoal.allow.from=proxy", "n1")
		if err != nil || got != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
