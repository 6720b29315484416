package agent_test

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"shoal/control/api"
	"shoal/control/api/labels"
	"shoal/control/api/problem"
	"shoal/overlay/endpoint"
)

// webService returns a service with a host name, and its task t1, which publishes no port.
func webService(port, drain string) (*api.Service, *api.Task) {
	s, t := &api.Service{}, task("t1", "web", running)
	s.ID = t.ServiceID
	s.Spec.Labels = map[string]string{labels.HTTPHost + "." + port: "shop.test", labels.HTTPDrain: drain}
	t.Ports, t.ServiceLabels = nil, s.Spec.Labels
	return s, t
}

func TestStopWaitsForProxiedConnections(t *testing.T) {
	for name, port := range map[string]uint16{"original port": 3000, "port of a changed label": 4000} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			_, web := webService("3000", "10m")
			service, _ := webService("4000", "10m")
			n.assignAll(true, service, web)
			n.untilState("t1", running)
			n.network.set(func(w *network) { w.proxied = map[uint16]int{port: 1, 5000: 1} })
			n.assign(false, withDesired(web, shutdown))
			const check = "count the proxied connections of t1"
			n.until("the agent checks repeatedly", func() bool { return n.count(check) > 2 })
			if n.count("stop t1") > 0 {
				t.Error("the task was stopped during a request")
			}
			n.network.set(func(w *network) { delete(w.proxied, port) })
			n.untilState("t1", shutdown)
			n.inOrder("publish t1 draining", "settle t1", check, "stop t1")
		})
	}
}

func TestCurrentDrainLabelLimitsTheWait(t *testing.T) {
	n := newNode(t)
	_, web := webService("3000", "10m")
	service, _ := webService("3000", "1s")
	n.assignAll(true, service, web)
	n.untilState("t1", running)
	n.network.set(func(w *network) { w.proxied = map[uint16]int{3000: 1} })
	n.assign(false, withDesired(web, shutdown))
	n.untilState("t1", shutdown)
}

func TestReadinessWaitsForTheHTTPPort(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.closed = []uint16{3000} })
	service, web := webService("3000", "1s")
	n.assignAll(true, service, web)
	n.until("the port is probed", func() (probed bool) {
		n.network.set(func(w *network) { probed = slices.Equal(w.asked, []uint16{3000}) })
		return probed
	})
	if v, _ := n.table.record("t1"); v.State != endpoint.Starting {
		t.Errorf("the task is %s before its HTTP port is open", v.State)
	}
	n.network.set(func(w *network) { w.closed = nil })
	n.untilState("t1", running)
}

func TestCorrectedHTTPPortClearsTheMessage(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.closed = []uint16{3000} })
	service, web := webService("3000", "1s")
	web.ServiceLabels[labels.ReadyTimeout] = "20ms"
	n.assignAll(true, service, web)
	hasMessage := func(message string) func() bool {
		return func() bool { s, _ := n.agent.Status("t1"); return s.State == running && s.Message == message }
	}
	n.until("the port is named", hasMessage(problem.NotListeningText+"3000/tcp"))
	corrected, _ := webService("4000", "1s")
	n.assignAll(false, corrected)
	n.until("the message is removed", hasMessage("started"))
}

func TestWrongHTTPPortIsReportedAfterALabelChange(t *testing.T) {
	n := newNode(t)
	n.network.set(func(w *network) { w.closed = []uint16{4000} })
	service, web := webService("3000", "1s")
	n.assignAll(true, service, web)
	n.untilState("t1", running)
	wrong, _ := webService("4000", "1s")
	n.assignAll(false, wrong)
	n.until("the port is named",
		func() bool { s, _ := n.agent.Status("t1"); return s.Message == problem.NotListeningText+"4000/tcp" })
}

func TestCertificatesStayInMemory(t *testing.T) {
	n := newNode(t)
	key := []byte("private key")
	service, web := webService("3000", "1s")
	n.assignAll(true, service, web, &api.Certificate{ID: "c1", Name: "shop.test", KeyPair: api.KeyPair{Key: key}})
	n.untilState("t1", running)
	if !n.agent.HasAssignment() || n.agent.Assigned().Certificates["c1"] == nil {
		t.Error("the agent does not provide the certificate")
	}
	n.halt()
	raw, err := os.ReadFile(filepath.Join(n.dir, "assigned.json"))
	if text := string(raw); err != nil || !strings.Contains(text, "shop.test") ||
		strings.Contains(text, base64.StdEncoding.EncodeToString(key)) {
		t.Errorf("the file must contain the service and no key: %v: %s", err, text)
	}
	n.boot()
	if n.agent.HasAssignment() || len(n.agent.Assigned().Certificates) > 0 {
		t.Error("a restarted agent claims to know the certificates")
	}
}
