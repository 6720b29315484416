//go:build lab

package https

import (
	"crypto/x509"
	"errors"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api/labels"
	"shoal/control/certs/certstest"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
	"shoal/test/framework/load"
	"shoal/test/framework/web"
)

const appName, rpcName = "app.example.com", "rpc.example.com"

type cluster struct {
	*testing.T
	lab     *lab.Lab
	ca      *certstest.CA
	clients []web.Client
	// dir lasts as long as the lab.
	dir string
}

func newCluster(t *testing.T, cfg lab.Config) *cluster {
	cfg.Dir, cfg.Prefix, cfg.Subnet = "/run/shoal-https", "https", "10.97.5.0/24"
	c := &cluster{T: t, dir: t.TempDir(), lab: labtest.Up(t, cfg, "webapp.tar")}
	labtest.Eventually(t, time.Minute, "an ACME account", func() (err error) { // the nodes must agree on a version
		c.ca, err = web.StartCA(t.Context(), c.lab, 0)
		return err
	})
	t.Cleanup(func() { c.must(c.ca.Close()) })
	c.clients = web.Clients(c.lab, c.ca.Roots)
	return c
}

// step runs a subtest, and ends the test if it fails, because the subtests share the cluster.
func (c *cluster) step(name string, test func(*cluster)) {
	if !c.Run(name, func(t *testing.T) { test(&cluster{t, c.lab, c.ca, c.clients, c.dir}) }) {
		c.FailNow()
	}
}

func (c *cluster) must(errs ...error) {
	c.Helper()
	if err := errors.Join(errs...); err != nil {
		c.Fatal(err)
	}
}

// pointToCluster gives the name the addresses of all hosts.
func (c *cluster) pointToCluster(name string) {
	var addrs []netip.Addr
	for _, h := range c.lab.Hosts() {
		addrs = append(addrs, h.Address)
	}
	c.ca.SetRecords(name, addrs...)
}

func (c *cluster) deployApplication() {
	c.Helper()
	c.pointToCluster(appName)
	c.pointToCluster(rpcName)
	// With this drain period, a WebSocket has at least 20 s to exchange its message.
	app := web.Service("app", 2, map[string]string{labels.HTTPHost: appName, labels.HTTPDrain: "10m"})
	c.must(web.Deploy(c.Context(), c.lab, app,
		web.Service("rpc", 1, map[string]string{labels.HTTPHost: rpcName, labels.HTTPProtocol: "h2c"})))
	c.certificate(appName, nil)
	c.certificate(rpcName, nil)
}

func (c *cluster) certificate(name string, old *x509.Certificate) *x509.Certificate {
	c.Helper()
	leaf, err := web.AwaitCertificate(c.Context(), c.clients, name, old)
	c.must(err)
	return leaf
}

func (c *cluster) change(service string, change lab.Option) {
	c.Helper()
	_, err := web.Change(c.Context(), c.lab, service, change)
	c.must(err)
}

// addName creates a service without tasks for a host name.
func (c *cluster) addName(name string) {
	c.Helper()
	c.must(web.Deploy(c.Context(), c.lab, web.Service("extra", 0, map[string]string{labels.HTTPHost: name})))
}

func (c *cluster) remove(service string) {
	c.Helper()
	c.must(c.lab.Call(c.Context(), http.MethodDelete, "/services/"+service, nil, nil))
}

// losesNothing sends requests in all protocols to all hosts while event runs.
func (c *cluster) losesNothing(event func() error) {
	c.Helper()
	c.losesNothingVia(c.clients, 5*time.Millisecond, event)
}

func (c *cluster) losesNothingVia(clients []web.Client, pause time.Duration, event func() error) {
	c.Helper()
	began := time.Now()
	tally, err := web.Probe(c.Context(), clients, appName, rpcName, labtest.Within(pause), event)
	c.must(err)
	if tally.Requests == 0 || len(tally.Failures) > 0 {
		c.Fatalf("lost %d of %d requests:\n%s", len(tally.Failures), tally.Requests,
			load.Details(tally.Failures, began))
	}
	c.Logf("lost 0 of %d requests", tally.Requests)
}

func (c *cluster) setAvailability(host string, availability swarm.NodeAvailability) {
	c.Helper()
	labtest.Eventually(c, time.Minute, "the update of "+host, func() error {
		var node swarm.Node
		if err := c.lab.Call(c.Context(), http.MethodGet, "/nodes/"+host, nil, &node); err != nil {
			return err
		}
		node.Spec.Availability = availability
		return c.lab.Call(c.Context(), http.MethodPost, "/nodes/"+host+"/update?version="+node.Version.String(),
			node.Spec, nil)
	})
}
