package certs

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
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
// so the check skips the leader's local addresses and never reports a response's content. It follows only a redirect
// to the same URL with HTTPS, and stays on the same address.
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
	return checkServers(ctx, serversAt(addrs), 443, name, settings.ACME.Thumbprint)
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

func checkServers(ctx context.Context, servers []netip.AddrPort, httpsPort uint16, name, thumbprint string) error {
	if len(servers) == 0 {
		return fmt.Errorf("%s resolves only to loopback or link-local addresses: point it to a node, or %s", name,
			skipAdvice(name))
	}
	var probes sync.WaitGroup
	problems := make([]string, len(servers))
	for i, server := range servers {
		probes.Go(func() { problems[i] = probe(ctx, server, httpsPort, name, thumbprint) })
	}
	probes.Wait()
	if i := slices.IndexFunc(problems, func(p string) bool { return p != "" }); i >= 0 {
		return fmt.Errorf("%s resolves to %s, %s, or %s", name, servers[i].Addr(), problems[i], skipAdvice(name))
	}
	return nil
}

func skipAdvice(name string) string { return "skip this check with `netctl http renew " + name + "`" }

// probe describes why the server does not lead to a proxy of this cluster, and the fix. It returns "" if the server
// does, and also if the leader cannot reach it: many routers lack hairpin NAT, and many leaders lack IPv6.
func probe(ctx context.Context, server netip.AddrPort, httpsPort uint16, name, thumbprint string) (problem string) {
	const fixDNS = "correct the DNS record or the port forwarding"
	token := rand.Text()
	path, want := challengePath+token, token+"."+thumbprint
	r, err := fetch(ctx, "http://"+server.String()+path, name, len(want))
	where := "where another server responds on port 80"
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "which refuses connections on port 80: " + fixDNS
	case err != nil:
		return ""
	case r.location != nil && !isHTTPSOf(r.location, name, path):
		return fmt.Sprintf("where a server redirects the challenge to another URL (status %d): if that server is "+
			"your CDN or load balancer, %s. Otherwise, correct the DNS record", r.status, fixRedirect)
	case r.location != nil:
		where = "which redirects the challenge to HTTPS"
		r, err = fetch(ctx, "https://"+netip.AddrPortFrom(server.Addr(), httpsPort).String()+path, name, len(want))
		failed, _ := errors.AsType[*net.OpError](err)
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return where + " but refuses connections on port 443: " + fixRedirect
		case errors.Is(err, context.DeadlineExceeded) || failed != nil && failed.Op == "dial":
			return ""
		case err != nil:
			return where + ", where the TLS connection fails: " + fixRedirect
		case r.location != nil:
			return where + " and then redirects it again: " + fixRedirect
		}
	}
	switch advice := gatewayAdvice(r.status); {
	case r.body == want:
		return ""
	case advice != "":
		return fmt.Sprintf("where a CDN or load balancer responds with status %d: %s", r.status, advice)
	case r.secure:
		return fmt.Sprintf("%s, where another server responds (status %d): forward %s to this cluster", where,
			r.status, challengePath)
	case r.cloudflare:
		return fmt.Sprintf("where Cloudflare responds with status %d: check that its origin is this cluster and that "+
			"no security rule blocks %s", r.status, challengePath)
	}
	return fmt.Sprintf("%s (status %d): %s", where, r.status, fixDNS)
}

// isHTTPSOf reports whether a redirect changes only the scheme.
func isHTTPSOf(location *url.URL, name, path string) bool {
	return location.Scheme == "https" && strings.EqualFold(location.Hostname(), name) && location.Path == path &&
		(location.Port() == "" || location.Port() == "443")
}

// reply is what the check uses of a response.
type reply struct {
	status int
	body   string
	// location is nil unless the response is a redirect.
	location           *url.URL
	secure, cloudflare bool
}

// fetch requests the URL for the host name. It reads at most one byte more than the expected length.
func fetch(ctx context.Context, target, name string, length int) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return reply{}, err
	}
	request.Host = name
	transport := &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10,
		TLSHandshakeTimeout: 2 * probeTimeout, // a handshake outlives its request
		// Let's Encrypt does not verify the certificate either, because the name has no valid certificate yet.
		TLSClientConfig: &tls.Config{ServerName: name, InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return reply{}, err
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, int64(length)+1)) // a partial body is a wrong response
	r := reply{status: response.StatusCode, body: string(body), secure: response.TLS != nil,
		cloudflare: response.Header.Get("Cf-Ray") != ""}
	if r.status/100 == 3 {
		r.location, _ = response.Location() // without a valid location, it is an ordinary wrong response
	}
	return r, nil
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
