package certs

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"testing"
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
		"(status 302)": {redirect},
	} {
		err := checkServers(t.Context(), servers, host, "thumbprint")
		if (err == nil) != (want == "") ||
			err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "private")) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
