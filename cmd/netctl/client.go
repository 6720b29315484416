package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/docker/cli/cli/command"

	"shoal/internal/input"
)

// requestTimeout limits one request to the daemon.
const requestTimeout = 20 * time.Second

// get fetches one of Shoal's own views, which docker's client cannot request.
func get(ctx context.Context, docker command.Cli, path string, query url.Values, out any) error {
	return call(ctx, docker, http.MethodGet, path, query, out)
}

// call is get with another HTTP method.
func call(ctx context.Context, docker command.Cli, method, path string, query url.Values, out any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := ask(ctx, docker, method, path, query, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return decode(resp, out)
}

// ask sends a request to the daemon. The caller closes the body of the answer.
func ask(
	ctx context.Context,
	docker command.Cli,
	method, path string,
	query url.Values,
	body io.Reader,
) (*http.Response, error) {
	for _, values := range query {
		for i := range values {
			values[i] = input.Trim(values[i])
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://shoal/shoal/"+path+"?"+query.Encode(), body)
	if err != nil {
		return nil, err
	}
	if _, is := body.(jsonBody); is {
		req.Header.Set("Content-Type", "application/json")
	}
	req.Close = true
	return keptTransport(docker).RoundTrip(req)
}

// daemonTransport carries requests to one daemon, whatever host they name.
type daemonTransport struct {
	*http.Transport
	docker command.Cli
	host   string
}

// keptTransport returns a transport that keeps connections for further requests: each new one may be a run of ssh.
func keptTransport(docker command.Cli) daemonTransport {
	return transportTo(docker, docker.DockerEndpoint().Host, docker.Client().Dialer()) // it knows TLS and SSH
}

func transportTo(docker command.Cli, host string, dial func(context.Context) (net.Conn, error)) daemonTransport {
	return daemonTransport{&http.Transport{
		DialContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		MaxIdleConnsPerHost: 8,
		IdleConnTimeout:     10 * time.Minute,
	}, docker, host}
}

// RoundTrip implements http.RoundTripper.
func (t daemonTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	for name, value := range t.docker.ConfigFile().HTTPHeaders { // such as a user's token
		if req.Header.Get(name) == "" {
			req.Header.Set(name, value)
		}
	}
	resp, err := t.Transport.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("cannot reach shoald at %s: %w", t.host, err)
	}
	return resp, nil
}

func decode(resp *http.Response, out any) error {
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		no := refusal{status: resp.StatusCode}
		if json.Unmarshal(body, &no) != nil || no.Message == "" {
			no.Message = "shoald responded with " + resp.Status
		}
		return no
	}
	return json.Unmarshal(body, out)
}

// refusal is an error that the daemon returned.
type refusal struct {
	Message string
	status  int // of HTTP
}

func (r refusal) Error() string { return r.Message }
