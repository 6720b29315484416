package transfer

import (
	"context"

	"github.com/moby/moby/client"
	"github.com/moby/moby/client/pkg/versions"
)

// Connect returns a client for a daemon of any version. Docker's client does not negotiate a version below
// client.MinAPIVersion, but uses it when told to. The first request reports a daemon that does not respond.
func Connect(ctx context.Context, options ...client.Opt) (*client.Client, error) {
	c, err := client.New(options...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	ping, _ := c.Ping(ctx, client.PingOptions{NegotiateAPIVersion: true})
	if ping.APIVersion == "" || !versions.LessThan(ping.APIVersion, client.MinAPIVersion) {
		return c, nil
	}
	c.Close()
	return client.New(append(options, client.WithAPIVersion(ping.APIVersion))...)
}
