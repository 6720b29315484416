package soak

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"time"

	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const (
	// requestPause is the time between two requests for the service web.
	requestPause = 40 * time.Millisecond
	// requestTimeout is long, so that a busy machine does not count as a lost request.
	requestTimeout = 8 * time.Second
	// floatingRoute is the name of the route through the floating address.
	floatingRoute = "floating address"
)

var plainClient = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: requestTimeout}

// get sends a request to a published port over a new connection.
func (c *cluster) get(ctx context.Context, addr netip.Addr, port uint16, path string) (string, error) {
	url := "http://" + netip.AddrPortFrom(addr, port).String() + path
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	response, err := plainClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, 4<<10))
	if err == nil && response.StatusCode != http.StatusOK {
		err = errors.New(response.Status)
	}
	return string(body), err
}

// getSite sends a request to the proxy of a host over a new connection.
func (c *cluster) getSite(ctx context.Context, addr netip.Addr, name string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return c.siteClient(addr).Get(ctx, "https://"+name)
}

func (c *cluster) siteClient(addr netip.Addr) web.Client {
	return web.Client{Proxy: netip.AddrPortFrom(addr, 443), Roots: c.roots.Load(), Now: c.now}
}

// routes returns all paths to the service web. Each of them returns the whole response.
func (c *cluster) routes() []*load.Route {
	published := func(addr netip.Addr) load.Ask {
		return func(ctx context.Context) (string, error) { return c.get(ctx, addr, 8080, "/") }
	}
	routes := []*load.Route{{Name: floatingRoute, Ask: published(c.floating)}}
	for _, h := range c.Lab.Hosts() {
		site := func(ctx context.Context) (string, error) { return c.getSite(ctx, h.Address, "web.soak.test") }
		routes = append(routes, &load.Route{Name: "port of " + h.Name, Ask: published(h.Address)},
			&load.Route{Name: "HTTPS of " + h.Name, Ask: site})
	}
	return routes
}
