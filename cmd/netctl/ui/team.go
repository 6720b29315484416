package ui

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal/control/api"
	"shoal/internal/input"
)

// tokenBytesMax bounds the file of a token.
const tokenBytesMax = 1024

// personName is safe as a part of a file's name, and takes mail addresses.
var personName = regexp.MustCompile(`^\w[\w.@+-]{0,127}$`)

// TeamOptions are the flags of a team's page. All are needed.
type TeamOptions struct {
	// Listen is the address for the proxy, Origin the one that browsers use.
	Listen, Origin string
	// Cert, Key and ClientCA are files in PEM.
	Cert, Key, ClientCA string
	// UserHeader is where the proxy names the person. Tokens is a directory with a file NAME.token for each.
	UserHeader, Tokens string
}

// Team is the Authenticator of a page behind a proxy that signs people in. Each request has the rights of one person's
// token.
type Team struct {
	// Listener takes only clients with a certificate.
	Listener net.Listener
	options  TeamOptions
}

// ListenTeam checks the options and netctl's own user, and listens.
func ListenTeam(ctx context.Context, o TeamOptions, transport http.RoundTripper) (*Team, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	config, err := o.mutualTLS()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	own, err := daemon{transport: transport}.whoami(ctx)
	if err != nil {
		return nil, fmt.Errorf("look up the role of the web UI's user: %w", err)
	}
	if own.Role != api.RoleProxy {
		return nil, fmt.Errorf("a shared web UI must connect with the role proxy, not as %s (%s): "+
			"create its user with netctl user create --role proxy", own.Name, own.Role)
	}
	l, err := listen(o.Listen)
	if err != nil {
		return nil, err
	}
	return &Team{tls.NewListener(l, config), o}, nil
}

// check also brings Origin into the form that browsers send.
func (o *TeamOptions) check() error {
	flags := map[string]string{"--listen": o.Listen, "--origin": o.Origin, "--tls-cert": o.Cert, "--tls-key": o.Key,
		"--tls-client-ca": o.ClientCA, "--user-header": o.UserHeader, "--tokens": o.Tokens}
	maps.DeleteFunc(flags, func(_, value string) bool { return value != "" })
	if len(flags) > 0 {
		return fmt.Errorf("a shared web UI also requires %s", strings.Join(slices.Sorted(maps.Keys(flags)), ", "))
	}
	origin := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(o.Origin), "/"), ":443")
	if u, err := url.Parse(origin); err != nil || origin != "https://"+u.Host {
		return fmt.Errorf("invalid --origin %s: use https://HOST or https://HOST:PORT, without a path", o.Origin)
	}
	o.Origin = origin
	if _, err := os.ReadDir(o.Tokens); err != nil {
		return fmt.Errorf("--tokens must be a directory: %w", err)
	}
	return nil
}

func (o *TeamOptions) mutualTLS() (*tls.Config, error) {
	own, err := tls.LoadX509KeyPair(o.Cert, o.Key)
	if err != nil {
		return nil, fmt.Errorf("load --tls-cert and --tls-key: %w", err)
	}
	pem, err := os.ReadFile(o.ClientCA)
	if err != nil {
		return nil, fmt.Errorf("read --tls-client-ca: %w", err)
	}
	proxies := x509.NewCertPool()
	if !proxies.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("invalid --tls-client-ca: %s contains no PEM certificate", o.ClientCA)
	}
	return &tls.Config{Certificates: []tls.Certificate{own}, ClientCAs: proxies,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12}, nil
}

func (t *Team) origin(host string) (string, error) {
	if "https://"+strings.TrimSuffix(strings.ToLower(host), ":443") != t.options.Origin {
		return "", refusef(http.StatusForbidden, "the web UI is served at %s, not at %s: configure the proxy to "+
			"preserve the Host header, or change --origin", t.options.Origin, host)
	}
	return t.options.Origin, nil
}

func (t *Team) admit(w http.ResponseWriter, r *http.Request) (string, bool) {
	token, err := t.tokenOf(r.Header.Values(t.options.UserHeader))
	if err != nil {
		refuse(w, r, err)
	}
	return token, err == nil
}

// tokenOf reads the file for each request, so people come and go without a restart. The token is never empty.
func (t *Team) tokenOf(names []string) (string, error) {
	if len(names) != 1 || !personName.MatchString(names[0]) {
		return "", refusef(http.StatusUnauthorized, "missing or invalid user name: the proxy must send one %s "+
			"header with up to 128 letters, digits and . _ @ + -", t.options.UserHeader)
	}
	name := names[0] + ".token"
	f, err := os.Open(filepath.Join(t.options.Tokens, name))
	if err != nil {
		return "", refusef(http.StatusForbidden, "no token for the user %s: ask an admin to run netctl user "+
			"create --token and save the token as %s", names[0], name)
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, tokenBytesMax))
	words := strings.Fields(string(input.File(raw)))
	if err != nil || len(words) != 1 {
		return "", refusef(http.StatusForbidden, "the file %s must contain only a token: ask an admin to fix it", name)
	}
	return words[0], nil
}
