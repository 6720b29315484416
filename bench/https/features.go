package main

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/crypto/bcrypt"

	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/web"
)

const (
	compressName, basicName, forwardName = "compress.example.com", "basic.example.com", "forward.example.com"
	user, password                       = "anna", "correct horse"
	// bcryptCost is the default of htpasswd -B. A higher cost would slow only the proxies that cache no result.
	bcryptCost = 5
)

// feature is a request whose header makes a proxy compress or authenticate.
type feature struct{ name, url, header, value string }

func (f feature) compresses() bool { return f.header == "accept-encoding" }

var features = []feature{
	{"zstd", "https://" + compressName + "/document", "accept-encoding", "zstd, gzip;q=0.5"},
	{"gzip", "https://" + compressName + "/document", "accept-encoding", "gzip"},
	{"Basic authentication", "https://" + basicName + "/page", "authorization",
		"Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))},
	{"Forward authentication", "https://" + forwardName + "/page", "cookie", "user=" + user},
}

// featureConfigs replace the configurations of the first peers. HASH stands for the password's hash. Both proxies use
// their default compression levels.
var featureConfigs = []string{traefikCertificate + `
http:
  routers:
    app: {rule: 'Host("app.example.com")', service: app, tls: {}}
    compress: {rule: 'Host("compress.example.com")', service: app, tls: {}, middlewares: [compress]}
    basic: {rule: 'Host("basic.example.com")', service: app, tls: {}, middlewares: [basic]}
    forward: {rule: 'Host("forward.example.com")', service: app, tls: {}, middlewares: [forward]}
  middlewares:
    compress: {compress: {}}
    basic: {basicAuth: {users: ["anna:HASH"]}}
    forward: {forwardAuth: {address: "http://UPSTREAM/session", authResponseHeaders: [Remote-User]}}
  services: {app: {loadBalancer: {servers: [{url: "http://UPSTREAM"}]}}}
`, `
{
	admin off
	auto_https off
	ocsp_stapling off
}
(pooled) {
	transport http {
		keepalive_idle_conns_per_host 256
		compression off
	}
}
(site) {
	tls /files/pair.pem /files/pair.pem
	reverse_proxy UPSTREAM {
		import pooled
	}
}
https://app.example.com {
	import site
}
https://compress.example.com {
	encode zstd gzip
	import site
}
https://basic.example.com {
	basic_auth {
		anna HASH
	}
	import site
}
https://forward.example.com {
	forward_auth UPSTREAM {
		uri /session
		copy_headers Remote-User
		import pooled
	}
	import site
}
`}

// compareFeatures measures compression and authentication beside Traefik and Caddy.
func (b *bench) compareFeatures(ctx context.Context) error {
	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcryptCost)
	if err != nil {
		return err
	}
	configured := slices.Clone(peers[:len(featureConfigs)])
	for i, config := range featureConfigs {
		configured[i].config = strings.ReplaceAll(config, "HASH", string(hash))
	}
	proxies, err := b.startAll(ctx, configured, "h1")
	if err != nil {
		return err
	}
	secret := swarm.SecretSpec{Annotations: swarm.Annotations{Name: "users"}, Data: []byte(user + ":" + string(hash))}
	if err := b.lab.Call(ctx, http.MethodPost, "/secrets/create", secret, nil); err != nil {
		return err
	}
	for name, label := range map[string][2]string{
		compressName: {labels.HTTPCompress, labels.On}, basicName: {labels.HTTPAuth, "basic:users"},
		forwardName: {labels.HTTPAuth, "forward:app:80/session"},
	} {
		set := hostLabels(name)
		set[label[0]] = label[1]
		if err := web.Deploy(ctx, b.lab, web.Service(strings.Split(name, ".")[0], 1, set, lab.On("h1"))); err != nil {
			return err
		}
	}
	var rows []row
	for _, f := range features {
		rows = append(rows, row{f.name + ", HTTP/1.1 requests per CPU second", "%.0f"},
			row{f.name + ", HTTP/2 requests per CPU second", "%.0f"})
		if f.compresses() {
			rows = append(rows, row{f.name + ", bytes of a 32 KiB page", "%.0f"})
		}
	}
	return b.compare(ctx, proxies, rows, b.measureFeatures)
}

func (b *bench) measureFeatures(ctx context.Context, p proxy) (values []float64, err error) {
	for _, f := range features {
		var size int64
		err := lab.WaitFor(ctx, waitTimeout, f.name+" in "+p.name, func(ctx context.Context) (err error) {
			size, err = f.verify(ctx, p)
			return err
		})
		if err != nil {
			return nil, err
		}
		for _, options := range [][]string{b.clients(f.url, false), b.clients(f.url, true)} {
			r, err := b.rates(p, func() (float64, error) {
				latencies, _, err := b.h2load(ctx, p, f.url, append(options, "-H", f.header+": "+f.value)...)
				return float64(len(latencies)), err
			})
			if err != nil {
				return nil, err
			}
			values = append(values, r.proxy)
		}
		if f.compresses() {
			values = append(values, float64(size))
		}
	}
	return values, nil
}

// verify checks that the proxy compresses, or that it rejects a client without credentials. It returns the body's size.
func (f feature) verify(ctx context.Context, p proxy) (int64, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, f.url, nil)
	if err != nil {
		return 0, err
	}
	status, encoding := http.StatusUnauthorized, ""
	if f.compresses() {
		status, encoding = http.StatusOK, f.name
		request.Header.Set(f.header, f.value)
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&tls.Dialer{Config: p.TLS(request.Host)}).DialContext(ctx, "tcp", p.Proxy.String())
	}
	response, err := (&http.Transport{DisableKeepAlives: true, DialTLSContext: dial}).RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	if response.StatusCode != status || response.Header.Get("Content-Encoding") != encoding {
		return 0, fmt.Errorf("unexpected response: %s with %v", response.Status, response.Header)
	}
	return io.Copy(io.Discard, response.Body)
}
