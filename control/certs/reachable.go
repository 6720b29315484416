package certs

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"shoal/control/api"
)

const (
	lookupTimeout = 5 * time.Second
	probeTimeout  = 2 * time.Second
	// probesMax limits the addresses of a name that are checked.
	probesMax = 16
)

// unreachableError means that the CA's validation would probably fail, so no order was placed.
type unreachableError struct{ error }

// Resolver returns the resolver for the public addresses of host names.
func Resolver(settings api.HTTPSettings) *net.Resolver {
	if !settings.DNSServer.IsValid() {
		return net.DefaultResolver
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, settings.DNSServer.String())
	}}
}

// CheckReachable requests a random challenge from each address of the name, as the CA would. Deployers choose names,
// so the check follows no redirects, skips the leader's local addresses and never reports a response's content.
func CheckReachable(ctx context.Context, settings api.HTTPSettings, name string) error {
	lookup, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addrs, err := Resolver(settings).LookupNetIP(lookup, "ip", name+".")
	if dnsErr, is := errors.AsType[*net.DNSError](err); is && dnsErr.IsNotFound {
		return fmt.Errorf("%s has no DNS record: create an A or AAAA record that points to a node", name)
	}
	if err != nil {
		return fmt.Errorf("the leader cannot resolve %s (%s): check the domain's DNS servers, or %s", name,
			networkCause(err), skipAdvice(name))
	}
	return checkServers(ctx, serversAt(addrs), name, settings.ACME.Thumbprint)
}

// serversAt returns the sorted HTTP servers that the leader may contact at the addresses.
func serversAt(addrs []netip.Addr) (servers []netip.AddrPort) {
	for _, addr := range addrs {
		if addr.IsGlobalUnicast() {
			servers = append(servers, netip.AddrPortFrom(addr.Unmap(), 80))
		}
	}
	slices.SortFunc(servers, netip.AddrPort.Compare)
	return servers[:min(len(servers), probesMax)]
}

func checkServers(ctx context.Context, servers []netip.AddrPort, name, thumbprint string) error {
	if len(servers) == 0 {
		return fmt.Errorf("%s resolves only to loopback or link-local addresses: point it to a node, or %s", name,
			skipAdvice(name))
	}
	var probes sync.WaitGroup
	problems := make([]string, len(servers))
	for i, server := range servers {
		probes.Go(func() { problems[i] = probe(ctx, server, name, thumbprint) })
	}
	probes.Wait()
	if i := slices.IndexFunc(problems, func(p string) bool { return p != "" }); i >= 0 {
		return fmt.Errorf("%s resolves to %s, %s: correct the DNS record or the port forwarding, or %s", name,
			servers[i].Addr(), problems[i], skipAdvice(name))
	}
	return nil
}

func skipAdvice(name string) string { return "skip this check with `netctl http renew " + name + "`" }

// probe describes why the server is not a proxy of this cluster. It returns "" if it is one, and also if the leader
// cannot reach it: many routers lack hairpin NAT, and many leaders lack IPv6.
func probe(ctx context.Context, server netip.AddrPort, name, thumbprint string) (problem string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	token := rand.Text()
	url := "http://" + server.String() + "/.well-known/acme-challenge/" + token
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err.Error()
	}
	request.Host = name
	response, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10}).RoundTrip(request)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return "which refuses connections on port 80"
	}
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	want := token + "." + thumbprint
	body, _ := io.ReadAll(io.LimitReader(response.Body, int64(len(want))+1)) // a partial body is a wrong response
	if string(body) != want {
		return fmt.Sprintf("where another server responds on port 80 (status %d)", response.StatusCode)
	}
	return ""
}

// networkCause returns the cause of a network error without addresses, which contain random ports.
func networkCause(err error) string {
	if dnsErr, is := errors.AsType[*net.DNSError](err); is {
		switch {
		case dnsErr.IsNotFound:
			return "no such host"
		case dnsErr.IsTimeout:
			return "the DNS query timed out"
		}
		return "the DNS query failed"
	}
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err.Error()
}
