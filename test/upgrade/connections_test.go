//go:build lab

package upgrade

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/testbed"
	"shoal/test/framework/web"
)

const siteName, trackedPort = "app.example.com", upgradePort + 1

// TestRollbackKeepsConnections upgrades the newest release and rolls it back, one node at a time. It opens connections
// before each step, and uses all of them during and after each later step.
func TestRollbackKeepsConnections(t *testing.T) {
	labtest.Features(t)
	ctx, old := t.Context(), labtest.Releases[len(labtest.Releases)-1].Daemon(t)
	l := labtest.Up(t, lab.Config{Hosts: 2, Dir: "/run/shoal-rollback", Prefix: "rollback", Subnet: "10.78.88.0/24",
		Shoald: old}, "whoami.tar")
	site := lab.Service("site", 2, lab.Published(upgradePort, network.TCP))
	site.Labels = map[string]string{labels.HTTPHost: siteName, labels.HTTPTLS: labels.TLSOff}
	tracked := lab.Service("tracked", 2, lab.Published(trackedPort, network.TCP))
	tracked.EndpointSpec.Ports = slices.Repeat(tracked.EndpointSpec.Ports, 2)
	tracked.EndpointSpec.Ports[1].Protocol = network.UDP // makes the tasks use connection tracking
	must(t, web.Deploy(ctx, l, site, tracked))
	labtest.Eventually(t, time.Minute, "the label that keeps the protocol version", func() error {
		var s swarm.Swarm
		must(t, l.Call(ctx, http.MethodGet, "/swarm", nil, &s))
		s.Spec.Labels = map[string]string{api.LabelUpgrade: time.Now().UTC().Format(time.RFC3339)}
		return l.Call(ctx, http.MethodPost, fmt.Sprint("/swarm/update?version=", s.Version.Index), s.Spec, nil)
	})
	labtest.Eventually(t, time.Minute, "the proxies", func() error { return requestProxies(l) })
	responses := map[net.Conn]string{}
	for _, shoald := range []string{labtest.Daemon(t), old} {
		for _, h := range l.Hosts() {
			openConnections(t, l, responses)
			replaced := make(chan error, 1)
			go func() { replaced <- replaceDaemon(ctx, l, h, shoald) }()
			var err error
			for last := false; !last && err == nil; time.Sleep(20 * time.Millisecond) {
				last = len(replaced) > 0
				err = errors.Join(requestProxies(l), sameResponses(responses))
			}
			if err := errors.Join(err, <-replaced); err != nil {
				t.Fatalf("start %s on %s: %v", shoald, h.Name, err)
			}
		}
	}
}

// replaceDaemon returns when the new daemon has replaced the proxy and reconciled the kernel. It waits for the proxy
// first, because release 5 panics on a request for drift before its first reconciliation.
func replaceDaemon(ctx context.Context, l *lab.Lab, h lab.Host, shoald string) error {
	old, err := h.ProxyPids()
	if err := errors.Join(err, l.ReplaceDaemon(ctx, h, shoald), l.Ready(ctx)); err != nil {
		return err
	}
	return errors.Join(web.AwaitNewProxy(ctx, h, old), waitNoDrift(ctx, &testbed.Testbed{Lab: l}))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openConnections connects to both tasks of each port through each host, and records the first responses.
func openConnections(t *testing.T, l *lab.Lab, responses map[net.Conn]string) {
	for _, h := range slices.Repeat(l.Hosts(), 2) {
		for protocol, ports := range map[string][]uint16{"tcp": {upgradePort, trackedPort}, "udp": {trackedPort}} {
			for _, port := range ports {
				labtest.Eventually(t, time.Minute, "a response through "+h.Name, func() error {
					conn, err := net.Dial(protocol, netip.AddrPortFrom(h.Address, port).String())
					if err != nil {
						return err
					}
					t.Cleanup(func() { conn.Close() })
					text, err := request(conn)
					if err == nil {
						responses[conn] = text
					}
					return err
				})
			}
		}
	}
}

func sameResponses(responses map[net.Conn]string) error {
	for conn, want := range responses {
		if got, err := request(conn); got != want {
			return errors.Join(fmt.Errorf("%s returned %q instead of %q", conn.RemoteAddr(), got, want), err)
		}
	}
	return nil
}

// requestProxies uses new connections, because a proxy closes its idle connections when it is replaced.
func requestProxies(l *lab.Lab) error {
	for _, h := range l.Hosts() {
		conn, err := net.Dial("tcp", netip.AddrPortFrom(h.Address, 80).String())
		if err != nil {
			return err
		}
		text, err := request(conn)
		conn.Close()
		if !strings.HasPrefix(text, "task=site") {
			return errors.Join(fmt.Errorf("the proxy of %s returned %q", h.Name, text), err)
		}
	}
	return nil
}

// request returns the response of whoami, which contains the task and the client's address and port.
func request(conn net.Conn) (string, error) {
	deadlineErr := conn.SetDeadline(time.Now().Add(labtest.Within(10 * time.Second)))
	_, err := fmt.Fprintf(conn, "GET / HTTP/1.1\r\nHost: %s\r\n\r\n", siteName)
	if err := errors.Join(deadlineErr, err); err != nil {
		return "", err
	}
	if conn.LocalAddr().Network() == "udp" {
		text := make([]byte, 1500)
		n, err := conn.Read(text)
		return string(text[:n]), err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return string(text), err
}
