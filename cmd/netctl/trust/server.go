package trust

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/config"
	"github.com/docker/cli/cli/config/types"
	"github.com/docker/go-connections/tlsconfig"
)

const (
	// requestTimeout limits one request to the Notary server or to its token server.
	requestTimeout   = time.Minute
	maxTokenResponse = 1 << 20
)

var challengeParameter = regexp.MustCompile(`(\w+)=("[^"]*"|[^\s,]*)`)

// server sends requests to a Notary server, with the user's credentials for the image's registry.
type server struct {
	ctx         context.Context // the Notary library passes no context
	url, scope  string
	client      *http.Client
	credentials types.AuthConfig
	challenges  []string // the values of WWW-Authenticate
}

// connect selects the Notary server of an image, and finds out how the server authenticates its clients.
func connect(ctx context.Context, docker command.Cli, image reference.Named, actions string) (*server, error) {
	registry := reference.Domain(image)
	s := &server{ctx: ctx, url: "https://" + registry, scope: "repository:" + image.Name() + ":" + actions}
	if registry == "docker.io" {
		s.url = "https://notary.docker.io"
	}
	s.url = cmp.Or(os.Getenv("DOCKER_CONTENT_TRUST_SERVER"), s.url)
	address, err := url.Parse(s.url)
	if err != nil || address.Scheme != "https" {
		return nil, errors.New("DOCKER_CONTENT_TRUST_SERVER is not valid: use a URL that starts with https://")
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.DisableKeepAlives = true
	transport.TLSClientConfig, err = readCertificates(filepath.Join(config.Dir(), "tls", address.Host))
	if err != nil {
		return nil, fmt.Errorf("read the certificates for %s: %w", address.Host, err)
	}
	// Docker accepts any certificate for the images of a registry on the client's own machine.
	transport.TLSClientConfig.InsecureSkipVerify = registry != "docker.io" && isLoopback(ctx, registry)
	s.client = &http.Client{Transport: transport, Timeout: requestTimeout}
	if s.credentials, err = docker.ConfigFile().GetAuthConfig(registry); err != nil {
		fmt.Fprintln(docker.Err(), "failed to read the registry credentials, so the trust data must be public:", err)
	}
	ping, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url+"/v2/", nil)
	if err != nil {
		return nil, err
	}
	// The library reports an unreachable server, unless its cached trust data is still valid.
	if response, err := s.client.Do(ping); err == nil {
		defer response.Body.Close()
		s.challenges = response.Header.Values("WWW-Authenticate")
	}
	return s, nil
}

func isLoopback(ctx context.Context, registry string) bool {
	addresses, err := net.DefaultResolver.LookupIP(ctx, "ip", (&url.URL{Host: registry}).Hostname())
	return err == nil && slices.ContainsFunc(addresses, net.IP.IsLoopback)
}

// readCertificates reads the CAs (NAME.crt) and client certificates (NAME.cert, NAME.key) of an optional directory.
func readCertificates(dir string) (*tls.Config, error) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	result := tlsconfig.ClientDefault()
	if result.RootCAs, err = x509.SystemCertPool(); err != nil {
		return nil, err
	}
	for _, file := range files {
		name := filepath.Join(dir, file.Name())
		switch filepath.Ext(name) {
		case ".crt":
			pem, err := os.ReadFile(name)
			if err != nil {
				return nil, err
			}
			result.RootCAs.AppendCertsFromPEM(pem)
		case ".cert":
			pair, err := tls.LoadX509KeyPair(name, strings.TrimSuffix(name, ".cert")+".key")
			if err != nil {
				return nil, err
			}
			result.Certificates = append(result.Certificates, pair)
		}
	}
	return result, nil
}

// RoundTrip implements http.RoundTripper. Each request gets a new token, because a token can expire while the user
// types a passphrase.
func (s *server) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(s.ctx)
	for _, challenge := range s.challenges {
		switch scheme, parameters, _ := strings.Cut(challenge, " "); strings.ToLower(scheme) {
		case "basic":
			request.SetBasicAuth(s.credentials.Username, s.credentials.Password)
		case "bearer":
			token, err := s.fetchToken(parameters)
			if err != nil {
				return nil, fmt.Errorf("get a token for %s: %w", s.url, err)
			}
			request.Header.Set("Authorization", "Bearer "+token)
			return s.client.Do(request)
		}
	}
	return s.client.Do(request)
}

// fetchToken exchanges the user's password or identity token for an access token, as a registry client does.
func (s *server) fetchToken(challenge string) (string, error) {
	parameters := map[string]string{}
	for _, match := range challengeParameter.FindAllStringSubmatch(challenge, -1) {
		parameters[strings.ToLower(match[1])] = strings.Trim(match[2], `"`)
	}
	request, err := http.NewRequestWithContext(s.ctx, http.MethodGet, parameters["realm"], nil)
	if err != nil {
		return "", err
	}
	values := request.URL.Query()
	values.Set("service", parameters["service"])
	values.Set("scope", s.scope)
	if s.credentials.IdentityToken != "" {
		form := values.Encode() + "&client_id=docker&grant_type=refresh_token&refresh_token=" +
			url.QueryEscape(s.credentials.IdentityToken)
		request.Method, request.ContentLength = http.MethodPost, int64(len(form))
		request.Body = io.NopCloser(strings.NewReader(form))
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	} else {
		request.URL.RawQuery = values.Encode()
		if s.credentials.Password != "" {
			request.SetBasicAuth(s.credentials.Username, s.credentials.Password)
		}
	}
	response, err := s.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: check the registry credentials of docker login", response.Status)
	}
	var tokens map[string]any
	err = json.NewDecoder(io.LimitReader(response.Body, maxTokenResponse)).Decode(&tokens)
	token, _ := tokens["token"].(string)
	accessToken, _ := tokens["access_token"].(string)
	return cmp.Or(accessToken, token), err
}
