package certs

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"testing"

	"github.com/mholt/acmez/v3/acme"
)

func serve(t *testing.T, handler http.HandlerFunc) netip.AddrPort {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return netip.MustParseAddrPort(server.Listener.Addr().String())
}

func TestCheckSkipsLocalAddresses(t *testing.T) {
	var addrs []netip.Addr
	for text := range strings.FieldsSeq("fd00::1 127.0.0.1 ::1 ::ffff:127.0.0.1 169.254.1.1 fe80::1 " +
		"0.0.0.0 224.0.0.1 ::ffff:10.0.0.1") {
		addrs = append(addrs, netip.MustParseAddr(text))
	}
	if got := fmt.Sprint(serversAt(addrs)); got != "[10.0.0.1:80 [fd00::1]:80]" {
		t.Errorf("the check would contact %s", got)
	}
}

func TestCheckServers(t *testing.T) {
	proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Host == host {
			fmt.Fprint(w, path.Base(r.URL.Path)+".thumbprint")
		}
	})
	other := serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "private", http.StatusNotFound) })
	redirect := serve(t, func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, "http://"+proxy.String()+r.URL.Path, http.StatusFound)
	})
	silent := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	for want, servers := range map[string][]netip.AddrPort{
		"":                          {proxy, silent},
		"resolves only to loopback": nil,
		"resolves to 127.0.0.1, where another server responds on port 80 (status 404)": {proxy, other},
		"redirects the challenge to another URL (status 302)":                          {redirect},
	} {
		err := checkServers(t.Context(), servers, 443, host, "thumbprint")
		if (err == nil) != (want == "") ||
			err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "private")) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestCheckBehindACDN(t *testing.T) {
	respond := func(status int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "private", status) }
	}
	redirectTo := func(prefix string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, prefix+r.URL.Path, http.StatusMovedPermanently)
		}
	}
	proxy := func(w http.ResponseWriter, r *http.Request) {
		if r.Host == host && r.TLS.ServerName == host {
			fmt.Fprint(w, path.Base(r.URL.Path)+".thumbprint")
		}
	}
	toHTTPS := redirectTo("https://" + host)
	for name, c := range map[string]struct {
		plain, secure http.HandlerFunc
		want          string
	}{
		"redirect to HTTPS": {toHTTPS, proxy, ""},
		"with the port":     {redirectTo("https://SHOP.example.com:443"), proxy, ""},
		"another name":      {redirectTo("https://private.example.com"), proxy, "to another URL"},
		"another port":      {redirectTo("https://" + host + ":8443"), proxy, "to another URL"},
		"another path":      {redirectTo("https://" + host + "/private"), proxy, "to another URL"},
		"loop":              {toHTTPS, toHTTPS, "redirects it again"},
		"Full (strict)":     {toHTTPS, respond(526), `status 526: Cloudflare's mode "Full (strict)"`},
		"origin handshake":  {toHTTPS, respond(525), "TLS handshake with the cluster failed"},
		"origin down":       {respond(521), proxy, "Cloudflare cannot reach the cluster"},
		"no backend":        {respond(503), proxy, "load balancer can reach the nodes"},
		"another backend":   {toHTTPS, respond(404), "to HTTPS, where another server responds (status 404)"},
		"no TLS":            {toHTTPS, nil, "the TLS connection fails"},
		"bot protection": {func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cf-Ray", "1")
			respond(403)(w, r)
		}, proxy, "no security rule blocks"},
	} {
		start := httptest.NewTLSServer
		if c.secure == nil {
			start = httptest.NewServer
		}
		secure := start(c.secure)
		port := netip.MustParseAddrPort(secure.Listener.Addr().String()).Port()
		err := checkServers(t.Context(), []netip.AddrPort{serve(t, c.plain)}, port, host, "thumbprint")
		secure.Close()
		if text := fmt.Sprint(err); (err == nil) != (c.want == "") || !strings.Contains(text, c.want) ||
			strings.Contains(text, "private") || strings.Contains(text, ": correct the DNS record") {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// The details have the formats of Boulder, Pebble and step-ca.
func TestAdviceForFailedValidations(t *testing.T) {
	const url = host + challengePath + "token526"
	for _, c := range []struct{ kind, detail, want string }{
		{"unauthorized", "192.0.2.1: Invalid response from https://" + url + ": 526", "Full (strict)"},
		{"unauthorized", "192.0.2.1: Invalid response from http://" + url + ": 522", "Cloudflare cannot reach"},
		{"unauthorized", "Non-200 status code from HTTP: http://" + url + " returned 525", "TLS handshake"},
		{"unauthorized", "192.0.2.1: Invalid response from https://" + url + ": 404", "redirected the challenge"},
		{"connection", "192.0.2.1: Fetching https://" + url + ": Redirect loop detected", "redirected the challenge"},
		{"tls", "192.0.2.1: Fetching https://" + url + ": remote error: tls: internal error", "redirected the"},
		{"unauthorized", "192.0.2.1: Invalid response from http://" + url + ": 404", "404: " + fixRecords},
		{"rejectedIdentifier", "The server will not issue certificates for the identifier", fixRecords},
		{"caa", "", "the CA reports: caa: allow this CA"},
	} {
		problem := acme.Problem{Type: acme.ProblemTypeNamespace + c.kind, Detail: c.detail}
		if got := explain(rejectedError{challengeError{problem}}); !strings.Contains(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
