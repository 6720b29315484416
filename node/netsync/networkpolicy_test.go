package netsync

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/dataplane/netpolicy"
	"shoal/node/resolver"
	"shoal/overlay/endpoint"
)

// policies implements Policies in memory.
type policies struct {
	*kernel
	inbound map[string][]netpolicy.Filter // by namespace
	egress  map[string]*netpolicy.Filter  // by task ID
	// recorded and revoked are the results of the next Collect and the next RevokeInbound.
	recorded, revoked []netpolicy.Denial
	// flowDumps counts the calls of RevokeInbound that would dump the conntrack table.
	flowDumps int
}

// describeRules describes filters without the addresses of their peers.
func describeRules(filters ...netpolicy.Filter) (text string) {
	for _, f := range filters {
		text += fmt.Sprint(f.Interface, f.Watch)
		for _, r := range f.Rules {
			text += r.Entry
		}
	}
	return text
}

func (p *policies) ApplyInbound(_ context.Context, task netpolicy.Task, applied *netpolicy.Task) (bool, error) {
	defer p.lock()()
	old := p.inbound[task.Namespace]
	if applied != nil && !reflect.DeepEqual(applied.Inbound, old) {
		return false, errors.New("the table is not in the applied state")
	}
	if err := p.call("inbound", task.Namespace); err != nil {
		return false, err
	}
	p.inbound[task.Namespace] = task.Inbound
	return len(task.Inbound) > 0 && describeRules(old...) != describeRules(task.Inbound...), nil
}

func (p *policies) ApplyEgress(_ context.Context, tasks []netpolicy.Task) (newRules []string, err error) {
	defer p.lock()()
	if err := p.call("egress", ""); err != nil {
		return nil, err
	}
	before := p.egress
	p.egress = map[string]*netpolicy.Filter{}
	for _, task := range tasks {
		if task.Egress == nil {
			continue
		}
		p.egress[task.ID] = task.Egress
		if old := before[task.ID]; old == nil || describeRules(*old) != describeRules(*task.Egress) {
			newRules = append(newRules, task.ID)
		}
	}
	return newRules, nil
}

func (p *policies) RevokeInbound(task netpolicy.Task, tcpOnly bool) (out []netpolicy.Denial, err error) {
	defer p.lock()()
	out, p.revoked = p.revoked, nil
	if !tcpOnly {
		p.flowDumps++
	}
	return out, p.call("revoke", task.Namespace)
}

func (p *policies) RevokeEgress([]netpolicy.Task) ([]netpolicy.Denial, error) {
	defer p.lock()()
	return nil, p.call("revoke", "")
}

func (*policies) Differences(context.Context, []netpolicy.Task) (map[string][]string, error) {
	return nil, nil
}

func (p *policies) Collect(task netpolicy.Task) (out []netpolicy.Denial, err error) {
	defer p.lock()()
	if err := p.call("collect", task.Namespace); err != nil {
		return nil, err
	}
	out, p.recorded = p.recorded, nil
	return out, nil
}

func (*policies) WithResolved(task netpolicy.Task) (netpolicy.Task, error) { return task, nil }

// newPolicyBed returns a bed whose service web has a policy. The service api is a client without a local task.
func newPolicyBed(t *testing.T, from, to string) (*bed, *policies) {
	b := newBed(t)
	p := &policies{kernel: b.kernel, inbound: map[string][]netpolicy.Filter{}}
	b.cfg.Policies = p
	client := b.services[0].Copy()
	client.ID, client.Spec.Name, client.Endpoint.VirtualIPs = "api", "api", nil
	b.services = []*api.Service{client, b.services[0]}
	b.setPolicy(from, to)
	return b, p
}

// setPolicy replaces the labels of the service web. An empty value removes its label.
func (b *bed) setPolicy(from, to string) {
	web := b.services[1].Copy()
	web.Spec.Labels = map[string]string{}
	for label, value := range map[string]string{labels.AllowFrom: from, labels.AllowTo: to} {
		if value != "" {
			web.Spec.Labels[label] = value
		}
	}
	b.services = []*api.Service{b.services[0], web}
}

func (b *bed) recordClient(id, serviceID, addr string) {
	b.table.Set(id, endpoint.Value{ServiceID: serviceID, ServiceName: serviceID, TaskName: id, VTEP: b.cfg.Self.VTEP,
		Attachments: []endpoint.Attachment{
			{NetworkID: "net0", MAC: "02:42:0a:00:01:09", Addrs: []netip.Addr{netip.MustParseAddr(addr)}}}})
}

// takeCalls returns the calls since the last time that start with one of the words.
func (b *bed) takeCalls(words ...string) string {
	return strings.Join(slices.DeleteFunc(b.kernel.taken(), func(call string) bool {
		return !slices.Contains(words, strings.Fields(call)[0])
	}), ", ")
}

// expectStep runs a step, and compares its error and its calls of Policies.
func (b *bed) expectStep(t *testing.T, wantErr error, want string) {
	t.Helper()
	b.kernel.taken()
	err := b.step(t.Context())
	if got := b.takeCalls("inbound", "egress", "revoke"); got != want || !errors.Is(err, wantErr) {
		t.Errorf("the step called %q and returned %v, want %q and %v", got, err, want, wantErr)
	}
}

func (b *bed) mustAttach(t *testing.T) {
	t.Helper()
	if err := b.attach(t, aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
}

func TestOrderOfPolicyUpdates(t *testing.T) {
	b, p := newPolicyBed(t, "api", "example.com:443, example.com:80")
	b.mustAttach(t)
	const want = "egress ., inbound task-t1, wire, serve task-t1, egress ., revoke task-t1, revoke ., balance task-t1"
	if got := b.takeCalls("inbound", "wire", "serve", "egress", "revoke", "balance"); got != want {
		t.Errorf("the step called %q, want %q", got, want)
	}
	names := b.names.tasks["t1"].Policy
	if names == nil || !slices.Equal(names.Patterns, []string{"example.com"}) || names.AllNames ||
		len(names.Excluded) == 0 || fmt.Sprint(names.Overlays) != "[10.0.1.0/24]" {
		t.Errorf("the DNS server has the policy %+v", names)
	}
	b.expectStep(t, nil, "")
	b.setPolicy("", "")
	b.expectStep(t, nil, "inbound task-t1, egress .")
	if len(p.inbound["/run/ns/task-t1"]) > 0 || len(p.egress) > 0 || b.names.tasks["t1"].Policy != nil {
		t.Errorf("a removed policy leaves %+v, %+v and %+v", p.inbound, p.egress, b.names.tasks["t1"].Policy)
	}
}

func TestOnlyStricterInboundRulesCheckConnections(t *testing.T) {
	b, p := newPolicyBed(t, "", "")
	b.mustAttach(t)
	b.recordClient("c1", "api", "10.0.1.9")
	const unchecked, checked = "inbound task-t1", "inbound task-t1, revoke task-t1"
	for _, step := range []struct {
		from, want string
		flowDumps  int
	}{
		{"none", checked, 1}, {"api:80", unchecked, 0}, {"api:81, api:80", unchecked, 0},
		{"api:81, api:82, api:53/udp", checked, 0}, {"api:53/udp", checked, 0}, {"api", checked, 1},
		{"none", checked, 1},
	} {
		p.flowDumps = 0
		b.setPolicy(step.from, "")
		b.expectStep(t, nil, step.want)
		if p.flowDumps != step.flowDumps {
			t.Errorf("%q caused %d conntrack dumps, want %d", step.from, p.flowDumps, step.flowDumps)
		}
	}
	if _, ok := lostRules([]netpolicy.Filter{{Watch: true}}, []netpolicy.Filter{{}}); ok {
		t.Error("the end of watch mode does not check the connections")
	}
}

// A label can change in the step that compares the task's table with the kernel.
func TestOnlyDriftMakesAFullStepDumpFlows(t *testing.T) {
	for flushed, want := range map[bool]int{false: 0, true: 1} {
		b, p := newPolicyBed(t, "api:80", "")
		b.mustAttach(t)
		if flushed {
			clear(p.inbound)
		}
		p.flowDumps, b.fullSync, b.suspects.all = 0, time.Time{}, true
		b.setPolicy("none", "")
		b.kernel.taken()
		if err := b.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		if calls := b.takeCalls("revoke"); calls != "revoke task-t1" || p.flowDumps != want {
			t.Errorf("flushed = %t: calls %q, %d conntrack dumps, want %d", flushed, calls, p.flowDumps, want)
		}
	}
}

func TestTCPChangeKeepsAFailedCheckOfAllProtocols(t *testing.T) {
	b, p := newPolicyBed(t, "api:80, api:53/udp", "")
	b.mustAttach(t)
	b.setPolicy("api:80", "")
	b.kernel.refuse["revoke task-t1"] = unix.ENOBUFS
	b.expectStep(t, unix.ENOBUFS, "inbound task-t1, revoke task-t1")
	b.kernel.refuse["revoke task-t1"], p.flowDumps = nil, 0
	b.setPolicy("none", "")
	b.expectStep(t, nil, "inbound task-t1, revoke task-t1")
	if p.flowDumps != 1 {
		t.Errorf("the second attempt caused %d conntrack dumps, want 1", p.flowDumps)
	}
}

// Connect waits for a step whose error affects neither the task's namespace nor the host's.
func TestFailedRulesBlockOnlyTheirTask(t *testing.T) {
	for _, call := range []string{"inbound task-t1", "egress .", "serve task-t1"} {
		b, _ := newPolicyBed(t, "api", "none")
		b.kernel.refuse[call] = errors.New("rejected")
		other := aTask("t2", "10.0.1.4/24")
		other.ServiceID = "api"
		err := b.attach(t, aTask("t1", "10.0.1.3/24"), other)
		if !affects(err, []string{"/run/ns/task-t1"}) || affects(err, []string{"/run/ns/task-t2", ""}) {
			t.Errorf("%s: the step returned %v", call, err)
		}
		clear(b.kernel.refuse)
		b.kernel.taken()
		if err := b.step(t.Context()); err != nil || !slices.Contains(b.kernel.taken(), call) {
			t.Errorf("%s was not repeated: %v", call, err)
		}
	}
}

func TestPolicyRequiresBridgeFilter(t *testing.T) {
	b, _ := newPolicyBed(t, "api", "")
	b.cfg.Self.NoBridgeFilter = true
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { b.Run(ctx) })
	protected, other := aTask("t1", "10.0.1.3/24"), aTask("t2", "10.0.1.4/24")
	other.ServiceID = "api"
	if _, err := b.Connect(ctx, protected); err == nil || !strings.Contains(err.Error(), "CONFIG_NF_TABLES_BRIDGE") {
		t.Errorf("Connect() returned %v for a protected task", err)
	}
	if _, err := b.Connect(ctx, other); err != nil {
		t.Errorf("Connect() returned %v for a task without a policy", err)
	}
}

func TestRecordIsConfirmedAfterItIsAllowed(t *testing.T) {
	b, p := newPolicyBed(t, "api", "")
	b.mustAttach(t)
	b.recordClient("c1", "api", "10.0.1.9")
	rejected := errors.New("rejected")
	b.kernel.refuse["inbound task-t1"] = rejected
	b.expectStep(t, rejected, "inbound task-t1")
	if !slices.Equal(b.held, []string{"net0"}) {
		t.Errorf("lagging networks after a failure: %q", b.held)
	}
	clear(b.kernel.refuse)
	b.expectStep(t, nil, "inbound task-t1")
	if len(b.held) > 0 || p.inbound["/run/ns/task-t1"][0].Match(netip.MustParseAddr("10.0.1.9"), "tcp", 80) == nil {
		t.Errorf("lagging networks %q, filters %+v", b.held, p.inbound)
	}
}

// lateService delivers a service while a step runs.
type lateService struct {
	*policies
	deliver func()
}

func (l lateService) ApplyEgress(ctx context.Context, tasks []netpolicy.Task) ([]string, error) {
	l.deliver()
	return l.policies.ApplyEgress(ctx, tasks)
}

func TestRecordIsNotConfirmedBeforeItsServiceIsApplied(t *testing.T) {
	b, p := newPolicyBed(t, "api", "none")
	all := b.services
	b.services, b.cfg.Policies = all[1:], lateService{p, func() { b.services = all }}
	b.recordClient("c1", "api", "10.0.1.9")
	record, _ := b.table.View().Record(b.cfg.Self.ID, "c1")
	record.Value.State = endpoint.Starting
	b.table.Set("c1", record.Value)
	if err := b.Adopt(aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]string{{"net0"}, nil} {
		if err := b.step(t.Context()); err != nil || !slices.Equal(b.held, want) {
			t.Errorf("the step returned %v and held back %q, want %q", err, b.held, want)
		}
	}
}

func TestRepairRestoresResolvedAddresses(t *testing.T) {
	b, p := newPolicyBed(t, "api", "example.com")
	b.mustAttach(t)
	restart := func() { b.Syncer.applied.policies = newAppliedState().policies }
	for _, c := range []struct {
		name  string
		event func()
	}{
		{"while the daemon runs", func() {}},
		{"with a change of the label", func() { b.setPolicy("api", "example.com, example.org") }},
		{"while the daemon is down", restart},
		{"while the next daemon is down", restart},
	} {
		before := b.names.tasks["t1"].Policy.Repairs
		p.egress, b.fullSync, b.suspects.all = nil, time.Time{}, true
		c.event()
		for range 2 {
			if err := b.step(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if after := b.names.tasks["t1"].Policy.Repairs; after <= before {
			t.Errorf("the DNS server does not learn of a flush %s", c.name)
		}
	}
}

func TestUDPIsTrackedBeforeTheFirstInboundRules(t *testing.T) {
	b, _ := newPolicyBed(t, "", "")
	b.mustAttach(t)
	b.setPolicy("api", "")
	b.kernel.taken()
	err := b.step(t.Context())
	if got := b.takeCalls("balance", "inbound"); err != nil || got != "balance task-t1, inbound task-t1" {
		t.Errorf("the step called %q and returned %v", got, err)
	}
}

func TestRevokeFollowsNewRules(t *testing.T) {
	b, _ := newPolicyBed(t, "api", "example.com")
	b.mustAttach(t)
	b.setPolicy("api", "example.com, example.org")
	b.expectStep(t, nil, "egress .")
	b.setPolicy("api", "example.com:443, example.org, example.net")
	b.expectStep(t, nil, "egress ., revoke .")
	for _, noLoss := range []string{
		"example.net, example.org, example.com:443", "example.net, example.org, example.com:400-500",
	} {
		b.setPolicy("api", noLoss)
		b.expectStep(t, nil, "egress .")
	}
	b.setPolicy("api", "example.net/tcp, example.org, example.com:400-500")
	b.expectStep(t, nil, "egress ., revoke .")

	b.setPolicy("none", "none")
	b.kernel.refuse["revoke task-t1"], b.kernel.refuse["revoke ."] = unix.ENOBUFS, unix.ENOBUFS
	b.expectStep(t, unix.ENOBUFS, "inbound task-t1, egress ., revoke task-t1, revoke .")
	b.kernel.refuse["revoke task-t1"], b.kernel.refuse["revoke ."] = unix.EOPNOTSUPP, nil
	b.expectStep(t, unix.EOPNOTSUPP, "revoke task-t1, revoke .")
	b.expectStep(t, nil, "")
}

func TestRemovedServiceKeepsItsPolicyAcrossARestart(t *testing.T) {
	b, p := newPolicyBed(t, "api:80", "none")
	b.mustAttach(t)
	want := b.DesiredPolicy("t1")
	b.services = b.services[:1]
	b.expectStep(t, nil, "")

	restarted, err := New(b.cfg)
	if err != nil {
		t.Fatal(err)
	}
	b.Syncer = restarted
	if err := b.Adopt(aTask("t1", "10.0.1.3/24")); err != nil {
		t.Fatal(err)
	}
	b.expectStep(t, nil, "egress ., inbound task-t1, egress .")
	if !reflect.DeepEqual(p.inbound[want.Namespace], want.Inbound) || p.egress["t1"] == nil {
		t.Errorf("after the restart: %+v and %+v, want %+v", p.inbound, p.egress, want)
	}
	if err := b.Disconnect(t.Context(), "t1"); err != nil {
		t.Fatal(err)
	}
	b.expectStep(t, nil, "egress .")
	if last, err := loadLastServices(b.lastServices.path); err != nil || len(last.byID) > 0 {
		t.Errorf("the cache file still has %v: %v", last.byID, err)
	}
}

func (b *bed) loggedPeers() (peers []string) {
	for _, s := range b.LoggedDenials() {
		for _, e := range s.Entries {
			peers = append(peers, fmt.Sprint(s.Name, ": ", e.PeerKind, " ", e.Peer))
		}
	}
	slices.Sort(peers)
	return peers
}

func denialFrom(addr string) netpolicy.Denial {
	return netpolicy.Denial{TaskID: "t1", NetworkID: "net0", Peer: netip.MustParseAddr(addr),
		Protocol: unix.IPPROTO_TCP, Port: 80, Count: 1}
}

func TestDenialsNameTheirPeers(t *testing.T) {
	b, p := newPolicyBed(t, "none", "none")
	b.recordClient("job", "backup", "10.0.1.7")
	b.recordClient("shell", "", "10.0.1.8")
	b.recordClient("c1", "api", "10.0.1.9")
	b.mustAttach(t)
	b.table.Remove("job")
	b.expectStep(t, nil, "")
	p.recorded = []netpolicy.Denial{denialFrom("10.0.1.6"), denialFrom("10.0.1.7"), denialFrom("10.0.1.8"),
		denialFrom("10.0.1.9"), denialFrom("203.0.113.1"), denialFrom("203.0.113.2")}
	p.recorded[4].Egress, p.recorded[5].Egress = true, true
	b.names.lookups = resolver.Lookups{Names: map[netip.Addr][]string{p.recorded[4].Peer: {"example.com"}},
		Denied: []resolver.DeniedName{{Name: "example.org", Count: 1}}}
	_, err := b.Denials(t.Context())
	want := []string{"web: address 10.0.1.6", "web: address 203.0.113.2", "web: container shell",
		"web: name example.com", "web: query example.org", "web: service api", "web: service backup"}
	if got := b.loggedPeers(); !slices.Equal(got, want) || err != nil {
		t.Errorf("logged %q, %v, want %q", got, err, want)
	}
}

func TestRevokedAndLastDenialsAreLogged(t *testing.T) {
	b, p := newPolicyBed(t, "none", "")
	p.revoked = []netpolicy.Denial{denialFrom("10.0.1.6")}
	b.mustAttach(t)
	p.recorded = []netpolicy.Denial{denialFrom("10.0.1.7")}
	err := b.Disconnect(t.Context(), "t1")
	want := []string{"web: address 10.0.1.6", "web: address 10.0.1.7"}
	if got := b.loggedPeers(); !slices.Equal(got, want) || err != nil {
		t.Errorf("logged %q, %v, want %q", got, err, want)
	}
}
