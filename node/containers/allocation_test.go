package containers

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// onBridge returns a request for a container on the default bridge that publishes its port 80 at each [ADDRESS ]PORT.
func (w *world) onBridge(name string, published ...string) Request {
	r := w.request(name)
	r.Networks, r.Host.PortBindings = []Network{on("bridge")}, network.PortMap{}
	for _, text := range published {
		b, port := network.PortBinding{HostPort: text}, network.MustParsePort("80")
		if addr, number, has := strings.Cut(text, " "); has {
			b = network.PortBinding{HostIP: netip.MustParseAddr(addr), HostPort: number}
		}
		r.Host.PortBindings[port] = append(r.Host.PortBindings[port], b)
	}
	return r
}

func TestPorts(t *testing.T) {
	w := newWorld(t)
	w.start(w.create(w.onBridge("first", "8080", "127.0.0.1 8081", "")))
	for _, row := range []struct{ published, want string }{
		{"8080", "already allocated by container first"},
		{"127.0.0.1 8080", "already allocated by container first"},
		{"0.0.0.0 8081", "already allocated by container first"},
		{"127.0.0.2 8081", "[127.0.0.2:8081/tcp]"},
		{"8080-8090,8082", "[0.0.0.0:8082/tcp 0.0.0.0:8083/tcp]"},
		{"8080-8081", "0.0.0.0:8081/tcp failed"},
		{",0", "[0.0.0.0:32769/tcp 0.0.0.0:32770/tcp]"},
		{"9000,9000", "this container itself"},
		{"22", "already allocated by sshd"},
		{":: 9000", "[[::]:9000/tcp]"},
		{"::1 9000", "[[::1]:9000/tcp]"},
		{"70000", "invalid port specification"},
	} {
		id, err := w.store.Create(t.Context(), w.onBridge("", strings.Split(row.published, ",")...))
		if err == nil {
			err = w.store.Start(t.Context(), id)
		}
		r, _ := w.store.Get(id)
		if got := fmt.Sprint(r.Allocation.Bindings, err); !strings.Contains(got, row.want) {
			t.Errorf("%s: %s, want %s", row.published, got, row.want)
		}
		if id != "" {
			if err := w.containers.End(t.Context(), id); err != nil { // its ports are free from then on
				t.Fatal(err)
			}
		}
	}
}

// TestAllocationsDiffer: containers that start at once get addresses and ports of their own, and keep them over a
// restart of the daemon. None takes the address that another one has chosen.
func TestAllocationsDiffer(t *testing.T) {
	w := newWorld(t)
	fixed := w.onBridge("fixed")
	fixed.Networks[0].Addrs = []netip.Addr{netip.MustParseAddr("172.17.0.2")}
	late := w.create(fixed)
	var starts sync.WaitGroup
	for range 8 {
		id := w.create(w.onBridge("", ""))
		starts.Go(func() {
			if err := w.store.Start(t.Context(), id); err != nil {
				t.Error(err)
			}
		})
	}
	starts.Wait()
	w.store.Close()
	w.open()
	w.start(late)
	w.start(w.create(w.onBridge("", "")))
	given := map[string]bool{}
	for _, r := range w.store.Records() {
		given[fmt.Sprint(r.Allocation.Attachments[0].Addresses)], given[fmt.Sprint(r.Allocation.Bindings)] = true, true
	}
	if len(given) != 2*10 {
		t.Errorf("ten containers have %v", given)
	}
}

func TestRestartPolicies(t *testing.T) {
	for _, row := range []struct {
		name                    container.RestartPolicyMode
		most, restarts, code    int
		stopped, wantsToRestart bool
	}{
		{"", 0, 0, 1, false, false}, {"no", 0, 0, 1, false, false},
		{"always", 0, 9, 0, false, true}, {"always", 0, 0, 137, true, false}, {"unless-stopped", 0, 0, 0, false, true},
		{"on-failure", 0, 9, 1, false, true}, {"on-failure", 0, 0, 0, false, false},
		{"on-failure", 2, 1, 1, false, true}, {"on-failure", 2, 2, 1, false, false},
	} {
		r := Record{Stopped: row.stopped, Restarts: row.restarts, Request: Request{Host: &container.HostConfig{
			RestartPolicy: container.RestartPolicy{Name: row.name, MaximumRetryCount: row.most}}}}
		if r.restartsAfter(row.code) != row.wantsToRestart {
			t.Errorf("%+v", row)
		}
	}
	for _, row := range [][3]time.Duration{{0, 0, pauseMin}, {time.Second, time.Second, 2 * time.Second},
		{40 * time.Second, 0, time.Minute}, {time.Minute, 10 * time.Second, pauseMin}} {
		if got := nextPause(row[0], row[1]); got != row[2] {
			t.Errorf("after a pause of %s and a run of %s: %s, want %s", row[0], row[1], got, row[2])
		}
	}
}
