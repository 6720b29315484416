package netsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal/control/api"
	"shoal/control/api/problem"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/lb"
	"shoal/dataplane/ruleset"
	"shoal/node/plan"
	"shoal/test/framework/stall"
)

// otherFirewall is another program's firewall in memory.
type otherFirewall struct {
	chains  []ruleset.Chain
	links   []string
	applied int
	legacy  bool
	failure error
	changed chan func()
}

func (o *otherFirewall) Read(context.Context) ([]ruleset.Chain, error) { return o.chains, o.failure }

func (o *otherFirewall) Apply(_ context.Context, allowed ruleset.Allowed) ([]ruleset.Chain, error) {
	o.links = allowed.Links
	o.applied++
	return o.chains, o.failure
}

func (o *otherFirewall) HasLegacy() bool { return o.legacy }

func (o *otherFirewall) Watch(ctx context.Context, changed func()) error {
	select {
	case o.changed <- changed:
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil
}

// TestHostRules: the rules are applied for the links that forward, and again only when there is a reason. What they
// close is reported, what they deny is kept for the views, and leaving takes them back.
func TestHostRules(t *testing.T) {
	b := newBed(t)
	other := &otherFirewall{chains: []ruleset.Chain{{Table: ruleset.Table{Name: "ip filter"}, Name: "INPUT",
		Hook: ruleset.Input, PolicyDrops: true}, {Table: ruleset.Table{Name: "ip filter"}, Name: "FORWARD",
		Hook: ruleset.Forward, Rules: []ruleset.Rule{{ID: 1, Action: ruleset.Drop, If: []ruleset.Condition{
			{Field: ruleset.InLink, In: []ruleset.Range{ruleset.Is(ruleset.Link(plan.GatewayBridge))}}}}}}}}
	b.cfg.HostRules = other
	var messages []string
	b.cfg.Report = func(subject string, found []api.Condition) {
		if subject == "firewall" {
			messages = messagesOf(t, problem.FirewallBlocks, found)
		}
	}
	two := &api.Node{DataPathAddr: b.cfg.Self.VTEP.Next()}
	two.ID, two.Description.Hostname, two.Spec.Role = "n2", "h2", swarm.NodeRoleWorker
	b.nodes = append(b.nodes, two)
	step := func(want int) {
		t.Helper()
		if err := b.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		if other.applied != want {
			t.Errorf("applied %d times, want %d", other.applied, want)
		}
	}
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(other.links, plan.GatewayBridge) {
		t.Errorf("applied for %v", other.links)
	}
	if text := fmt.Sprint(messages); !strings.Contains(text, "7946/udp") {
		t.Errorf("reported: %s", text)
	}
	if text := fmt.Sprint(b.Denied()); !strings.Contains(text, "outbound packets from tasks") {
		t.Errorf("denied: %s", text)
	}
	if b.DataPathDroppedBy() == "" {
		t.Error("the data path counts as open")
	}
	step(1)
	b.hostRules.changed.Store(true)
	step(2)
	b.hostRules.at = time.Now().Add(-hostRulesResync)
	step(2)
	other.legacy, b.hostRules.legacyAt = true, b.hostRules.at
	step(3)

	other.failure = errors.New("refused")
	b.hostRules.changed.Store(true)
	if err := b.step(t.Context()); err == nil || affects(err, []string{b.NamespacePath("t1"), ""}) {
		t.Errorf("a failure: %v, and it must not keep tasks from starting", err)
	}
	other.failure = nil
	step(5)
	if err := b.Clear(t.Context()); err != nil || len(other.links) != 0 {
		t.Errorf("after leaving: %v, %v", other.links, err)
	}
}

func TestDeniedTrafficIsReportedOnlyToCurrentManagers(t *testing.T) {
	for _, row := range []struct {
		role          swarm.NodeRole
		version, want int
	}{{swarm.NodeRoleManager, 5, 0}, {swarm.NodeRoleWorker, 5, 1}, {swarm.NodeRoleManager, 6, 1}} {
		b := newBed(t)
		b.hostRules.denied = []string{"packets for published port 443/tcp are dropped"}
		other := &api.Node{}
		other.Spec.Role, other.Description = row.role, api.WithVersion(other.Description, row.version)
		b.nodes = []*api.Node{other}
		if got := messagesOf(t, problem.FirewallDenies, b.DeniedConditions()); len(got) != row.want {
			t.Errorf("with a %s of version %d, the notices are %q", row.role, row.version, got)
		}
	}
}

// TestHostRulesAreWatched: a change by another program triggers a step.
func TestHostRulesAreWatched(t *testing.T) {
	b := newBed(t)
	other := &otherFirewall{changed: make(chan func())}
	b.cfg.HostRules = other
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { b.Run(ctx); close(done) }()
	changed := <-other.changed
	before := b.Status().Steps
	changed()
	for timeout := stall.After(10 * time.Second); b.Status().Steps <= before; time.Sleep(time.Millisecond) {
		if timeout.Expired() {
			t.Fatal("no step")
		}
	}
	cancel()
	<-done
}

// TestUntouchedPortsAreKept: the rules are read every few seconds. Looking through them for each port is only worth it
// if they have changed.
func TestUntouchedPortsAreKept(t *testing.T) {
	f := &Syncer{}
	host := hostfirewall.Firewall{PortMappings: []hostfirewall.PortMapping{
		{Protocol: lb.TCP, Port: 80, To: netip.MustParseAddrPort("169.254.128.2:80")}}}
	rules := func(action ruleset.Action) plan.HostRules {
		return plan.HostRules{ClientLinks: []string{"eth0"}, Chains: []ruleset.Chain{
			{Table: ruleset.Table{Name: "ip filter"}, Hook: ruleset.Forward,
				Rules: []ruleset.Rule{{ID: 1, Action: action}}}}}
	}
	f.hostRules.untouched.setRules(rules(ruleset.Accept))
	first := f.untouchedMesh(host).Ports
	f.hostRules.untouched.setRules(rules(ruleset.Accept))
	again := f.untouchedMesh(host).Ports
	if len(first) != 1 || !lb.SameList(first, again) {
		t.Errorf("the same rules were looked through twice: %v, then %v", first, again)
	}
	f.hostRules.untouched.setRules(rules(ruleset.Drop))
	ports := f.untouchedMesh(host).Ports
	if len(ports) > 0 || len(f.Touched().Ports) != 1 {
		t.Errorf("a rule drops everything, and the programs carry %v", ports)
	}
}

// The user's chain is unreachable in a damaged table, so eBPF bypasses it until the rules are read again.
func TestHostRulesAreReadInTheStepOfARepair(t *testing.T) {
	b := newBed(t)
	other := &otherFirewall{}
	b.cfg.HostRules = other
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	for _, damaged := range []bool{false, true} {
		if damaged {
			b.kernel.translations[""] = hostfirewall.Firewall{}
		}
		b.fullSync, b.hostRules.at, other.applied = time.Time{}, time.Now().Add(time.Hour), 0
		if err := b.step(t.Context()); err != nil || (other.applied > 0) != damaged {
			t.Errorf("damaged: %t, but the rules were read %d times: %v", damaged, other.applied, err)
		}
	}
}
