package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestParseAddressArgs(t *testing.T) {
	for args, want := range map[string]string{
		"web 192.168.1.80":             "web [192.168.1.80]",
		"@web 192.168.1.80/24":         "web [192.168.1.80]",
		"web 192.168.1.80/32":          "web [192.168.1.80]",
		"web 192.168.1.80,[fd00::80]":  "web [192.168.1.80 fd00::80]",
		"web 192.168.1.80, fd00::8/64": "web [192.168.1.80 fd00::8]",
		"192.168.1.80 fd00::80 web":    "web [192.168.1.80 fd00::80]",
		"192.168.1.80 fd00::80":        "the name is missing",
		"web 192.168.1.0/24":           `"192.168.1.0/24" is not a single IP address`,
		"web 192.168.1.80:443":         `"192.168.1.80:443" is not a single IP address`,
		"web example.com":              `"example.com" is not a single IP address`,
	} {
		spec, err := parseAddressArgs(strings.Fields(args))
		got := fmt.Sprint(spec.Name, " ", spec.Addrs)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

func TestAddressCommands(t *testing.T) {
	// The daemon has one response for all routes, so each response is both the stored address and the list.
	response := func(summary string) string {
		return `{"ID":"a","Spec":{"Name":"web"},"Move":{"NodeID":"n1"},` +
			`"Addresses":[{"ID":"a","Name":"web","Addrs":["192.168.1.80"],"VRID":200,` + summary + `}]}`
	}
	const ineligible = `"Ineligible":[{"State":"ineligible","Reason":"no\u001blink","Nodes":["h3"],"Count":2}]`
	held := response(`"Holder":"h1","HolderID":"n1","Services":["dns"],` +
		`"Candidates":[{"Node":"h1"},{"Node":"h2","Degraded":"drained"}],` + ineligible)
	const (
		holder  = "floating address web (192.168.1.80): holder h1, candidates h1, h2 (degraded)\n"
		details = "  h2 is degraded: drained\n  not eligible: h3 and 1 more: no link\n"
		create  = "address create web 192.168.1.80"
	)
	for _, c := range []struct{ args, response, output, failure string }{
		{"address ls", held, "NAME   ADDRESS        VRID   HOLDER   CANDIDATES          SERVICES\n" +
			"web    192.168.1.80   200    h1       h1, h2 (degraded)   dns\n\nweb:\n" + details, ""},
		{"address ls mail", held, "", "floating address mail not found"},
		{"status", held, "no problems found\n" + holder, ""},
		{create, held, holder + details, ""},
		{create, response(ineligible), "", "No node holds the floating address web\n  h3 and 1 more: no link\n"},
		{create, response(`"Holder":"h1","Conflict":"in use"`), "", "  in use\nThe address was not created"},
		{create, response(`"Holder":"192.168.1.9"`), "", "advertises the same address and VRID\nThe address was not"},
		{create + " --detach", response(ineligible), "web\n", ""},
		{create + " --vrid 256", held, "", "use a number from 1 to 255"},
		{create + " --vrid 0", held, "", "use a number from 1 to 255"},
		{"address move web h1", held, "web is now on h1\n", ""},
		{"address rm web", held, "web\n", ""},
	} {
		d := &daemon{status: http.StatusOK, answer: c.response}
		out, err := d.netctl(t, strings.Fields(c.args)...)
		if out != c.output || (err != nil) != (c.failure != "") ||
			err != nil && !strings.Contains(err.Error(), c.failure) {
			t.Errorf("%s prints %q and returns %v, want %q and %q", c.args, out, err, c.output, c.failure)
		}
		removed := strings.Contains(d.asked, "/addresses/web")
		if c.args == create && removed != strings.Contains(c.failure, "The address was not") {
			t.Errorf("the last request is %s, and the error is %v", d.asked, err)
		}
	}
}
