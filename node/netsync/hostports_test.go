package netsync

import (
	"errors"
	"fmt"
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
	"shoal/node/plan"
)

// TestPortInUse: a port on which a program of the host listens stays with it, also if the service publishes it in host
// mode, until the program has ended. A program that begins later gets nothing, also after a restart of the daemon.
func TestPortInUse(t *testing.T) {
	b := newBed(t)
	var told []string
	b.cfg.Report = func(subject string, found []api.Condition) {
		if subject == "ports" {
			told = messagesOf(t, problem.PortInUse, found)
		}
	}
	nginx := []plan.Listener{{Protocol: lb.TCP, At: netip.MustParseAddrPort("0.0.0.0:8080"), Inode: 12}}
	b.kernel.listeners = nginx
	task := aTask("t1", "10.0.1.3/24")
	task.Ports = []swarm.PortConfig{
		{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeHost}}
	if err := b.CheckHostPorts(task); err == nil ||
		err.Error() != "host-mode port 8080/tcp: address already in use by nginx (process 12)" {
		t.Errorf("before the task starts: %v", err)
	}
	if err := b.attach(t, task); err != nil {
		t.Fatal(err)
	}
	b.SetLive("t1", true)
	mapped := func(why string, want bool) {
		t.Helper()
		b.fullSync = time.Time{}
		if err := b.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := len(b.kernel.translations[""].PortMappings) > 0; got != want || want != (len(told) == 0) {
			t.Errorf("%s: mapped %t, told %q", why, got, told)
		}
	}
	mapped("a program listens", false)
	if len(told) != 1 ||
		!strings.Contains(told[0], "port 8080/tcp of web.1 is not published here: nginx (process 12)") {
		t.Errorf("told %q", told)
	}
	mapped("it goes on listening", false)
	b.kernel.listeners = nil
	mapped("the program has ended", true)
	b.kernel.listeners = nginx
	mapped("it came later", true)
	b.ports = hostPorts{}
	b.kernel.refuse["ports"] = errors.New("interrupted")
	if err := b.step(t.Context()); err == nil || !slices.Equal(told, nil) {
		t.Errorf("after a restart, while nothing is known: %v, told %q", err, told)
	}
	delete(b.kernel.refuse, "ports")
	mapped("after a restart", true)
}

// TestHandover: a label takes a port from a program that listens on it, and gives it back.
func TestHandover(t *testing.T) {
	b := newBed(t)
	b.kernel.listeners = []plan.Listener{{Protocol: lb.TCP, At: netip.MustParseAddrPort("0.0.0.0:8080"), Inode: 12}}
	task := aTask("t1", "10.0.1.3/24")
	task.ServiceLabels = map[string]string{labels.Handover: labels.TakeHostPorts}
	task.Ports = []swarm.PortConfig{
		{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080, PublishMode: swarm.PortConfigPublishModeHost}}
	if err := errors.Join(b.CheckHostPorts(task), b.attach(t, task)); err != nil {
		t.Fatal(err)
	}
	b.SetLive("t1", true)
	for i, step := range []struct {
		label  string
		mapped bool
	}{{"", false}, {"host", true}, {"", true}, {"none", false}, {"", false}, {"all", true}} {
		web := *b.services[0]
		web.Spec.Labels, web.Endpoint.Ports = map[string]string{labels.Handover: step.label}, task.Ports
		b.services = []*api.Service{&web}
		if err := b.step(t.Context()); err != nil {
			t.Fatal(err)
		}
		host := b.kernel.translations[""]
		if got := len(host.PortMappings) > 0; got != step.mapped || got && host.Ahead != (step.label != "") {
			t.Errorf("step %d, label %q: mapped %t, ahead %t", i, step.label, got, host.Ahead)
		}
	}
}

// A service keeps a port that its label takes, whenever dockerd or any other process starts to listen.
func TestHandoverWhileListenersChange(t *testing.T) {
	for _, label := range []string{labels.TakeHostPorts, labels.TakeAllPorts} {
		for firstRead := range 6 {
			for _, othersChange := range []bool{false, true} {
				t.Run(fmt.Sprint(label, " ", firstRead, " ", othersChange), func(t *testing.T) {
					b := newBed(t)
					task := aTask("t1", "10.0.1.3/24")
					task.Ports = []swarm.PortConfig{{Protocol: "tcp", TargetPort: 80, PublishedPort: 8080,
						PublishMode: swarm.PortConfigPublishModeHost}}
					web := *b.services[0]
					web.Spec.Labels, web.Endpoint.Ports = map[string]string{labels.Handover: label}, task.Ports
					b.services = []*api.Service{&web}
					if err := b.attach(t, task); err != nil {
						t.Fatal(err)
					}
					b.SetLive("t1", true)
					proxy := plan.Listener{Protocol: lb.TCP, At: netip.MustParseAddrPort("0.0.0.0:8080"), Inode: 12}
					other := plan.Listener{Protocol: lb.TCP, At: netip.MustParseAddrPort("0.0.0.0:9000"), Inode: 13}
					reads := 0
					b.kernel.beforeListeners = func() {
						if othersChange {
							other.Inode++
						}
						b.kernel.listeners = []plan.Listener{other}
						if reads >= firstRead {
							b.kernel.listeners = []plan.Listener{proxy, other}
						}
						reads++
					}
					for i := range 6 {
						b.fullStep(t)
						if len(b.kernel.translations[""].PortMappings) == 0 {
							t.Fatalf("the port is not mapped after step %d", i)
						}
					}
					if reads <= firstRead {
						t.Errorf("the listeners were read only %d times", reads)
					}
				})
			}
		}
	}
}
