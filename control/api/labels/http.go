package labels

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"shoal/internal/input"
)

// Labels that configure the HTTP proxy.
const (
	// HTTPHost serves the service at these host names on every node. Requests go to port 80 of the tasks. To select
	// another port, append `.PORT` to the label name, as in `shoal.http.host.3000`. The other `shoal.http.*` labels
	// require this label. A wildcard such as `*.example.com` matches the names one level below the domain.
	// Values: a comma-separated list of host names, each with an optional path, such as `example.com,example.org/api`
	// Default: the service is not served by the proxy
	HTTPHost = "shoal.http.host"
	// HTTPTLS selects the source of the certificates. `internal` uses the cluster's own certificate authority.
	// `secret:NAME` uses the PEM key and certificate chain in a secret. `off` serves only plain HTTP.
	// Values: `acme`, `internal`, `secret:NAME`, `off`
	// Default: `acme`
	HTTPTLS = "shoal.http.tls"
	// HTTPRedirect lists host names that redirect to the service's first host name.
	// Values: a comma-separated list of host names
	// Default: no redirects
	HTTPRedirect = "shoal.http.redirect"
	// HTTPProtocol selects the protocol between the proxy and the tasks. gRPC requires `h2c`, which is HTTP/2 without
	// TLS. `https` accepts any certificate of a task, and changes the default port to 443.
	// Values: `http1`, `h2c`, `https`
	// Default: `http1`
	HTTPProtocol = "shoal.http.protocol"
	// HTTPStrip removes the route's path from each request, so that `/api/users` reaches the task as `/users`.
	// Values: `on`, `off`
	// Default: `off`
	HTTPStrip = "shoal.http.strip"
	// HTTPClients restricts the service's routes to these clients. Other clients receive status 403.
	// Values: a comma-separated list of IP addresses and prefixes, such as `192.168.0.0/16`
	// Default: all clients
	HTTPClients = "shoal.http.clients"
	// HTTPDrain limits how long a stopping task can finish its requests before it receives the stop signal.
	// Values: `0s` to `1h`
	// Default: `30s`
	HTTPDrain = "shoal.http.drain"
	// HTTPWeight lets the service share its routes with other services of its stack, and sets its percentage of the
	// requests. One of the services can omit the label, and then receives the remaining requests.
	// Values: `0` to `100`
	// Default: the remaining requests
	HTTPWeight = "shoal.http.weight"
	// HTTPNode controls whether a node runs the HTTP proxy. With `off`, the node receives no private keys.
	// Values: `on`, `off`
	// Default: `on`
	HTTPNode = "shoal.http"
)

var httpTopic = topic{"HTTPS", "[HTTPS](../guides/https.md)", []Label{
	{Name: HTTPHost, On: Service, Since: 4, newValue: wildcardRequirement, Deployer: true,
		parse:  func(p *Settings, value string) error { return p.readHTTPHost(p.HTTP.Options.defaultPort(), value) },
		suffix: "[.PORT]", parseSuffixed: (*Settings).readHTTPHost},
	{Name: HTTPTLS, On: Service, Since: anyVersion, Deployer: true, spell: spellTLS, parse: (*Settings).readHTTPTLS},
	{Name: HTTPRedirect, On: Service, Since: anyVersion, newValue: wildcardRequirement, Deployer: true,
		parse: (*Settings).readHTTPRedirect},
	{Name: HTTPProtocol, On: Service, Since: anyVersion, newValue: protocolRequirement, Deployer: true, spell: keyword,
		parse: (*Settings).readHTTPProtocol},
	{Name: HTTPStrip, On: Service, Since: anyVersion, Deployer: true, spell: onOff, parse: (*Settings).readHTTPStrip},
	{Name: HTTPClients, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readHTTPClients},
	{Name: HTTPDrain, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readHTTPDrain},
	{Name: HTTPWeight, On: Service, Since: anyVersion, Deployer: true, parse: (*Settings).readHTTPWeight},
	{Name: HTTPRate, On: Service, Since: HTTPOptionsVersion, Deployer: true, spell: onOff,
		parse: (*Settings).readHTTPRate},
	{Name: HTTPMaxBody, On: Service, Since: HTTPOptionsVersion, Deployer: true, spell: onOff,
		parse: (*Settings).readHTTPMaxBody},
	{Name: HTTPCompress, On: Service, Since: HTTPOptionsVersion, Deployer: true, spell: onOff,
		parse: (*Settings).readHTTPCompress},
	{Name: HTTPHSTS, On: Service, Since: HTTPOptionsVersion, Deployer: true, spell: onOff,
		parse: (*Settings).readHTTPHSTS},
	{Name: HTTPHeader, On: Service, Since: HTTPOptionsVersion, Deployer: true,
		parse:  func(p *Settings, value string) error { return p.readHTTPHeader("", value) },
		suffix: ".NAME", parseSuffixed: (*Settings).readHTTPHeader},
	{Name: HTTPNode, On: Node, Since: anyVersion, spell: onOff, parse: oneOf(On, Off)},
}}

// WildcardVersion is the first protocol version that supports wildcard host names.
const WildcardVersion = 5

func wildcardRequirement(value string) *Requirement {
	entries, _ := splitList(value, MaxRoutes) // an invalid list has no entries
	for _, entry := range entries {
		if route, err := parseRoute(entry); err == nil && IsWildcard(route.Host) {
			return &Requirement{Feature: "wildcard host names", Plural: true, Since: WildcardVersion}
		}
	}
	return nil
}

func protocolRequirement(value string) *Requirement {
	if value != ProtocolHTTPS {
		return nil
	}
	return &Requirement{Feature: "label " + HTTPProtocol + "=" + value, Since: HTTPOptionsVersion, Early: true}
}

// The values of HTTPTLS. TLSSecret is followed by a name.
const (
	TLSACME     = "acme"
	TLSInternal = "internal"
	TLSSecret   = "secret:"
	TLSOff      = Off
)

// Defaults and limits of the HTTP labels.
const (
	// MaxRoutes limits the host names and redirects of one service.
	MaxRoutes = 100
	// MaxPrefixes limits a list of client prefixes.
	MaxPrefixes = 100
	// DefaultDrain is the default of HTTPDrain.
	DefaultDrain = 30 * time.Second

	defaultHTTPPort = "80"
	maxDrain        = time.Hour
	maxPathBytes    = 256
)

// HTTP contains the proxy settings of a service. Routes is empty if the proxy does not serve the service.
type HTTP struct {
	// Routes are sorted by label name, and then in the order of the label's value.
	Routes    []Route
	Redirects []string
	Auth      Auth
	// TLS is the value of HTTPTLS.
	TLS        string
	H2C, Strip bool
	Options    HTTPOptions
	Clients    []netip.Prefix
	Drain      time.Duration
	// Weight is a percentage. It is valid only if Weighted is set.
	Weight   uint32
	Weighted bool
}

// Route sends the requests for a host name and path to a port of the tasks.
type Route struct {
	// Path has no trailing slash, so it is "" for all paths.
	Host, Path string
	Port       uint16
}

// String returns the route as it is written in HTTPHost.
func (r Route) String() string { return r.Host + r.Path }

// HasHTTPHost reports whether the labels contain HTTPHost, with or without a port.
func HasHTTPHost(labels map[string]string) bool {
	for label := range labels {
		if Base(label) == HTTPHost {
			return true
		}
	}
	return false
}

// HTTPOf returns the proxy settings in the labels of a service.
func HTTPOf(labels map[string]string) HTTP {
	if !UsesProxy(labels) {
		return HTTP{}
	}
	p, _ := Read(labels) // the managers reject invalid labels
	return p.HTTP
}

// Names returns the sorted host names of the routes and redirects.
func (h HTTP) Names() []string {
	names := slices.Clone(h.Redirects)
	for _, r := range h.Routes {
		names = append(names, r.Host)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Ports returns the sorted ports of the tasks that receive requests.
func (h HTTP) Ports() (ports []uint16) {
	for _, r := range h.Routes {
		ports = append(ports, r.Port)
	}
	if h.Auth.Provider.Port != 0 {
		ports = append(ports, h.Auth.Provider.Port)
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// withDefaults completes the settings of a service that uses the proxy.
func (h HTTP) withDefaults(labels map[string]string) HTTP {
	if len(h.Routes) == 0 && h.Auth.Provider.Port == 0 {
		return HTTP{}
	}
	h.TLS = cmp.Or(h.TLS, TLSACME)
	if _, set := labels[HTTPDrain]; !set {
		h.Drain = DefaultDrain
	}
	return h
}

// splitList splits a list at commas and white space, and removes the quotes around each entry.
func splitList(value string, most int) ([]string, error) {
	var entries []string
	for entry := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		if len(entries) == most {
			return nil, fmt.Errorf("the list has more than %d entries: shorten it", most)
		}
		entries = append(entries, input.Trim(strings.Trim(entry, `"'`)))
	}
	if len(entries) == 0 {
		return nil, errors.New("the value is empty: specify at least one entry, or remove the label")
	}
	return entries, nil
}

// readHTTPHost reads HTTPHost for a port of the tasks.
func (p *Settings) readHTTPHost(portText, value string) error {
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 {
		return fmt.Errorf("invalid port %q in the label name: use the form %s.3000", portText, HTTPHost)
	}
	entries, err := splitList(value, MaxRoutes)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		route, err := parseRoute(entry)
		if err != nil {
			return err
		}
		route.Port = uint16(port)
		if err := p.HTTP.checkNew(route); err != nil {
			return err
		}
		p.HTTP.Routes = append(p.HTTP.Routes, route)
	}
	return nil
}

// checkNew returns an error if the service cannot have one more route or redirect.
func (h HTTP) checkNew(route Route) error {
	same := func(r Route) bool { return r.Host == route.Host && r.Path == route.Path }
	switch {
	case slices.ContainsFunc(h.Routes, same) || slices.Contains(h.Redirects, route.Host):
		return fmt.Errorf("%s is listed twice: check all %s labels of the service, and remove one entry", route,
			HTTPHost)
	case len(h.Routes)+len(h.Redirects) >= MaxRoutes:
		return fmt.Errorf("a service can have at most %d host names and redirects: use several services", MaxRoutes)
	}
	return nil
}

func parseRoute(entry string) (Route, error) {
	if _, rest, found := strings.Cut(entry, "://"); found {
		return Route{}, fmt.Errorf("%.80q is a URL: remove the scheme, as in %.80s", entry, rest)
	}
	name, path, _ := strings.Cut(entry, "/")
	host, err := ParseHostPattern(name)
	if path = strings.TrimSuffix(path, "/"); err != nil || path == "" {
		return Route{Host: host}, err
	}
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._~"
	for segment := range strings.SplitSeq(path, "/") {
		if len(path) > maxPathBytes || slices.Contains([]string{"", ".", ".."}, segment) ||
			strings.Trim(segment, allowed) != "" {
			return Route{}, fmt.Errorf("invalid path %.80q: use a prefix such as /api/v1, with up to %d letters, "+
				"digits and - . _ ~ (wildcards are not needed, because a path includes everything below it)",
				"/"+path, maxPathBytes)
		}
	}
	return Route{Host: host, Path: "/" + path}, nil
}

func (p *Settings) readHTTPRedirect(value string) error {
	entries, err := splitList(value, MaxRoutes)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		route, err := parseRoute(entry)
		switch {
		case err != nil:
			return err
		case len(p.HTTP.Routes) > 0 && IsWildcard(p.HTTP.Routes[0].Host):
			return fmt.Errorf("a redirect cannot lead to the wildcard %s: list an exact name first in %s",
				p.HTTP.Routes[0].Host, HTTPHost)
		case route.Path != "":
			return fmt.Errorf("%s has a path: only whole host names can redirect, so use %s", route, route.Host)
		case slices.ContainsFunc(p.HTTP.Routes, func(r Route) bool { return r.Host == route.Host }):
			return fmt.Errorf("%s is also listed in %s: remove it from one of the labels", route, HTTPHost)
		}
		if err := p.HTTP.checkNew(route); err != nil {
			return err
		}
		p.HTTP.Redirects = append(p.HTTP.Redirects, route.Host)
	}
	return nil
}

// spellTLS keeps the letter case, because the name of a secret is case-sensitive.
func spellTLS(value string) string {
	if onOff(value) == Off {
		return TLSOff
	}
	return strings.TrimSpace(value)
}

func (p *Settings) readHTTPTLS(value string) error {
	kind, name, _ := strings.Cut(input.Trim(value), ":")
	switch kind, name = strings.ToLower(strings.TrimSpace(kind)), input.Trim(name); {
	case kind+":" == TLSSecret && name != "":
		p.HTTP.TLS = TLSSecret + name
	case name == "" && (kind == TLSACME || kind == TLSInternal || kind == TLSOff):
		p.HTTP.TLS = kind
	default:
		return fmt.Errorf("invalid value %.80q: use acme, internal, secret:NAME or off", value)
	}
	return nil
}

func (p *Settings) readHTTPProtocol(value string) error {
	if value != "http1" && value != "h2c" && value != ProtocolHTTPS {
		return fmt.Errorf("invalid value %.80q: use http1, https, or h2c for gRPC", value)
	}
	p.HTTP.H2C = value == "h2c"
	return nil
}

func (p *Settings) readHTTPStrip(value string) error {
	p.HTTP.Strip = value == On
	return checkKeyword(value, On, Off)
}

func (p *Settings) readHTTPClients(value string) (err error) {
	p.HTTP.Clients, err = ParsePrefixes(value)
	return err
}

// ParsePrefixes parses a list of IP addresses and prefixes.
func ParsePrefixes(value string) (prefixes []netip.Prefix, err error) {
	entries, err := splitList(value, MaxPrefixes)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		prefix, err := netip.ParsePrefix(entry)
		if addr, addrErr := netip.ParseAddr(entry); addrErr == nil {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		if err != nil || prefix.Addr().Is4In6() {
			return nil, fmt.Errorf("invalid entry %.80q: use an IP address, or a prefix such as 192.168.0.0/16", entry)
		}
		prefixes = append(prefixes, prefix.Masked())
	}
	return prefixes, nil
}

func (p *Settings) readHTTPDrain(value string) (err error) {
	p.HTTP.Drain, err = parseDuration(input.Trim(value), 0, maxDrain)
	return err
}

func (p *Settings) readHTTPWeight(value string) error {
	percent, err := strconv.ParseUint(strings.TrimRight(input.Trim(value), "% "), 10, 32)
	if err != nil || percent > 100 {
		return fmt.Errorf("invalid weight %.80q: use a percentage from 0 to 100", value)
	}
	p.HTTP.Weight, p.HTTP.Weighted = uint32(percent), true
	return nil
}
