//go:build lab

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// TestAddresses: on a machine without a default route, whose one cable may be out, a
// cluster of its own works at whatever addresses may be chosen: tasks start, published
// ports and names answer. What cannot work is refused at once. The node can leave in any
// state, and leaves nothing behind.
func TestAddresses(t *testing.T) {
	l := labtest.Up(t,
		lab.Config{Hosts: 1, Dir: "/run/shoal-addresses", Prefix: "sadr", Subnet: "10.86.1.0/24", NoCluster: true})
	h := l.Hosts()[0]
	w := &world{T: t, lab: l, api: h}
	w.must(h.LoadImage(t.Context(), labtest.Program(t, "whoami.tar")))
	for _, args := range [][]string{{"ip", "route", "flush", "exact", "default"},
		{"ip", "-6", "addr", "add", "fd86::1/64", "dev", "eth0", "nodad"}} {
		if out, err := h.Command(t.Context(), args...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", args, err, out)
		}
	}
	own := h.Address.String()
	for fix, bad := range map[string]swarm.InitRequest{
		"use the same address for both":  {ListenAddr: "127.0.0.1:2377", AdvertiseAddr: own},
		"add --listen-addr 0.0.0.0:2399": {ListenAddr: "0.0.0.0:2377", AdvertiseAddr: own + ":2399"},
		"also use --advertise-addr":      {ListenAddr: "0.0.0.0:2377", AdvertiseAddr: own, DataPathAddr: "127.0.0.1"},
	} {
		begin := time.Now()
		err := w.call(http.MethodPost, "/swarm/init", bad, nil)
		if err == nil || !strings.Contains(err.Error(), fix) || time.Since(begin) > labtest.Within(5*time.Second) {
			t.Errorf("%+v: after %s %v", bad, time.Since(begin), err)
		}
	}
	outside := w.traces()
	for i, row := range []struct {
		good swarm.InitRequest
		// lost is what the node has lost when it leaves: a file of its state, or its unlock key.
		lost string
	}{
		{swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "127.0.0.1"}, ""},
		{swarm.InitRequest{ListenAddr: "127.0.0.1:2399", AdvertiseAddr: "lo", AutoLockManagers: true}, unlockKey},
		{swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "::1"}, "membership.json"},
		{swarm.InitRequest{ListenAddr: own}, "certificates/identity.pem"},
		{swarm.InitRequest{ListenAddr: "[::]:2377", AdvertiseAddr: own, DataPathAddr: "fd86::1"}, "raft/keys.json"},
		{swarm.InitRequest{ListenAddr: "0.0.0.0:2377"}, ""}, // the address can be chosen as before
	} {
		w.must(w.call(http.MethodPost, "/swarm/init", row.good, nil))
		w.worksAlone(fmt.Sprint("alone", i), 8100+i)
		if row.lost != "" {
			w.must(l.KillDaemon(t.Context(), h))
			if row.lost != unlockKey {
				w.must(os.Remove(filepath.Join(h.State, row.lost)))
			}
			w.must(l.StartDaemon(t.Context(), h))
		}
		w.must(w.call(http.MethodPost, "/swarm/leave?force=true", nil, nil))
		if left := w.traces(); left != outside {
			t.Errorf("the node left without %q, and the machine has\n%swhere it had\n%s", row.lost, left, outside)
		}
	}
}

const unlockKey = "unlock key"

// traces returns what a node may have left on its machine, apart from files.
func (w *world) traces() string {
	w.Helper()
	var text strings.Builder
	for _, command := range []string{"ip -br link | cut -d@ -f1", "ip -br -4 addr | cut -d@ -f1", "ip rule",
		"ip -6 rule", "ip route", "nft list tables"} {
		out, err := w.api.Command(w.Context(), "sh", "-c", command).CombinedOutput()
		w.must(err)
		fmt.Fprintf(&text, "%s:\n%s", command, out)
	}
	namespaces, err := filepath.Glob(filepath.Join(w.api.Dir, "exec", "netns", "*"))
	w.must(err)
	names, err := w.api.NameServerPids()
	w.must(err)
	fmt.Fprintf(&text, "namespaces: %q, name servers: %v\n", namespaces, names)
	return text.String()
}

// worksAlone runs a service on the one node there is, and asks for it by port and name.
func (w *world) worksAlone(name string, port int) {
	w.Helper()
	net := w.network(name + "-net")
	w.start(name, 2, attached(net), published(uint32(port), network.TCP))
	for _, address := range []string{"127.0.0.1", w.api.Address.String()} {
		w.eventually(15*time.Second, name+" answers at "+address, func() error {
			out, err := w.api.Command(
				w.Context(), labtest.Program(w, "whoami"), "get", fmt.Sprintf("http://%s:%d", address, port)).
				CombinedOutput()
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
	}
	client := w.running(name, 2, 10*time.Second)[0]
	w.eventually(15*time.Second, name+" answers by its name", func() error {
		_, err := inside(client, "get", "http://"+name)
		return err
	})
}
