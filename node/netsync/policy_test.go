package netsync

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/dataplane/lb"
)

// TestSubstitutes: an unsupported algorithm is replaced, and reported once for each service.
func TestSubstitutes(t *testing.T) {
	for desired, want := range map[string]lb.Algorithm{
		"lc": lb.RoundRobin, "wlc": lb.WeightedRoundRobin, "sh": lb.SourceHash, "nonsense": lb.RoundRobin} {
		t.Run(desired, func(t *testing.T) {
			b := newBed(t)
			b.kernel.balancer.Unsupported = []lb.Algorithm{lb.LeastConn, lb.WeightedLeastConn}
			var told []string
			b.cfg.Report = func(_ string, found []api.Condition) {
				told = messagesOf(t, problem.BalancerFallback, found)
			}
			b.services[0].Spec.Labels = map[string]string{labels.Algorithm: desired}
			b.record("t1", "10.0.1.3")
			b.record("t2", "10.0.1.4")
			if err := b.attach(t, aTask("t1", "10.0.1.3/24"), aTask("t2", "10.0.1.4/24")); err != nil {
				t.Fatal(err)
			}
			for _, d := range b.Desired().Balancers {
				if got := d.Services[0].Algorithm; got != want {
					t.Errorf("balanced by %q, want %q", got, want)
				}
			}
			if lacks := strings.HasSuffix(desired, "lc"); lacks != (len(told) == 1) ||
				lacks && !strings.Contains(told[0], "service web is balanced by") {
				t.Errorf("told %q", told)
			}
		})
	}
}

// TestPublishesAtPlaces: published ports follow the node's addresses, and an error does not remove any.
func TestPublishesAtPlaces(t *testing.T) {
	b := newBed(t)
	links := &hostLinks{links: oneLink(b.cfg.Self.VTEP, "192.0.2.6")}
	b.cfg.HostLinks = links
	task := aTask("t1", "10.0.1.3/24")
	task.Ports = []swarm.PortConfig{
		{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeHost}}
	if err := b.attach(t, task); err != nil {
		t.Fatal(err)
	}
	b.SetLive("t1", true)
	task.ServiceLabels = map[string]string{labels.Publish: "eth0"}
	at := func() (out []string) {
		for _, f := range b.Desired().Firewalls[0].PortMappings {
			out = append(out, f.ListenAddr.String())
		}
		return out
	}
	if err := b.step(t.Context()); err != nil || !slices.Equal(at(), []string{"192.0.2.1", "192.0.2.6"}) {
		t.Errorf("published at %q, %v", at(), err)
	}
	b.fullSync, links.failure = time.Time{}, errors.New("interrupted")
	if err := b.step(t.Context()); !errors.Is(err, links.failure) ||
		!slices.Equal(at(), []string{"192.0.2.1", "192.0.2.6"}) {
		t.Errorf("while nothing is known: published at %q, %v", at(), err)
	}
	b.fullSync, links.failure = time.Time{}, nil
	links.links = oneLink(b.cfg.Self.VTEP, "192.0.2.7")
	if err := b.step(t.Context()); err != nil || !slices.Equal(at(), []string{"192.0.2.1", "192.0.2.7"}) {
		t.Errorf("with another address: published at %q, %v", at(), err)
	}
	b.fullSync, links.links = time.Time{}, oneLink(netip.MustParseAddr("192.0.2.8"), "192.0.2.7")
	if err := b.step(t.Context()); err == nil || !slices.Equal(at(), []string{"192.0.2.7", "192.0.2.8"}) {
		t.Errorf("without the data path's address: published at %q, %v", at(), err)
	}
}
