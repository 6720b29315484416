//go:build lab

package e2e

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/overlay/netns"
	"shoal/test/framework/lab"
	"shoal/test/framework/labtest"
)

// textNoAddress is in the error of a node that has lost its data path address.
const textNoAddress = "no interface has"

// TestAddressChange gives each kind of node a new address, across a reboot and while the daemon runs.
func TestAddressChange(t *testing.T) {
	l := labtest.Up(t, lab.Config{Dir: "/run/shoal-move", Prefix: "smov", Subnet: "10.86.22.0/24", NoCluster: true})
	w := &world{T: t, lab: l, api: l.Hosts()[0]}
	hosts := l.Hosts()
	w.must(hosts[0].LoadImage(t.Context(), labtest.Program(t, "whoami.tar")))
	w.form(1, func(h lab.Host) (listen, advertise string) {
		return "0.0.0.0:2377", map[string]string{"h1": "eth0", "h2": "eth0"}[h.Name] // Shoal chooses for h3
	})
	w.startGlobal("web", published(8310, network.TCP))

	t.Log("the only manager reboots, and its lease arrives after the daemon has started")
	w.must(l.PowerCut(t.Context(), hosts[0]))
	w.setAddress(&hosts[0], netip.Addr{})
	w.must(l.Heal(t.Context()))
	w.failsToResume(hosts[0], "interface is missing or has no other address")
	w.setAddress(&hosts[0], netip.MustParseAddr("10.86.22.11"))
	w.followed(hosts)

	t.Log("a worker gets a new address while it runs")
	w.setAddress(&hosts[2], netip.Addr{})
	w.eventually(20*time.Second, "h3 notices the missing address", func() error {
		log, err := os.ReadFile(hosts[2].LogFile())
		if err == nil && !strings.Contains(string(log), textNoAddress) {
			return fmt.Errorf("its log does not contain %q", textNoAddress)
		}
		return err
	})
	w.setAddress(&hosts[2], netip.MustParseAddr("10.86.22.13"))
	w.followed(hosts)

	t.Log("one of two managers gets a new address, so there is no quorum until the other manager finds it")
	second, err := w.node("h2")
	w.must(err)
	second.Spec.Role = swarm.NodeRoleManager
	w.must(w.call(http.MethodPost, fmt.Sprintf("/nodes/%s/update?version=%d", second.ID, second.Version.Index),
		second.Spec, nil))
	w.eventually(20*time.Second, "h2 is a manager", func() error { return w.reachable(2) })
	w.setAddress(&hosts[1], netip.MustParseAddr("10.86.22.12"))
	w.followed(hosts)
}

// TestResumeFails checks that a daemon that cannot resume its swarm runs its standalone containers and shows the fix.
func TestResumeFails(t *testing.T) {
	l := labtest.Up(t,
		lab.Config{Hosts: 1, Dir: "/run/shoal-resume", Prefix: "sres", Subnet: "10.86.23.0/24"}, "whoami.tar")
	h := l.Hosts()[0]
	w := &world{T: t, lab: l, api: h}
	w.start("web", 1, published(8311, network.TCP))
	w.must(w.call(http.MethodPost, "/containers/create?name=standalone", container.CreateRequest{
		Config: &container.Config{Image: "shoal/whoami"},
		HostConfig: &container.HostConfig{
			RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyAlways},
			PortBindings:  network.PortMap{network.MustParsePort("80/tcp"): {{HostPort: "8312"}}},
		},
	}, nil))
	w.must(w.call(http.MethodPost, "/containers/standalone/start", nil, nil))
	serves := func(ports ...int) {
		t.Helper()
		for _, port := range ports {
			w.eventually(30*time.Second, fmt.Sprint("port ", port, " responds"), func() error {
				_, err := ask(h, port)
				return err
			})
		}
	}
	serves(8311, 8312)

	t.Log("the fixed address is gone after a reboot")
	w.must(l.PowerCut(t.Context(), h))
	w.must(l.ClearKernel(t.Context(), h))
	w.setAddress(&h, netip.MustParseAddr("10.86.23.11"))
	w.must(l.Plug(t.Context(), h))
	w.must(l.StartDaemon(t.Context(), h))
	w.failsToResume(h, "docker swarm init --force-new-cluster --advertise-addr")
	serves(8312)
	w.must(w.call(http.MethodPost, "/swarm/init",
		swarm.InitRequest{ListenAddr: "0.0.0.0:2377", AdvertiseAddr: "eth0", ForceNewCluster: true}, nil))
	serves(8311, 8312)

	t.Log("another process has the gossip port after a reboot, which restores a saved ruleset")
	saved, err := h.Command(t.Context(), "nft", "list ruleset").Output()
	w.must(err)
	w.must(l.PowerCut(t.Context(), h))
	w.must(l.ClearKernel(t.Context(), h))
	restore := h.Command(t.Context(), "nft", "-f", "-")
	restore.Stdin = strings.NewReader(string(saved))
	w.succeeds(restore)
	var taken net.Listener
	w.must(netns.Do(hostSpace(h), func() (err error) {
		taken, err = net.Listen("tcp4", ":7946")
		return err
	}))
	w.must(l.Plug(t.Context(), h))
	w.must(l.StartDaemon(t.Context(), h))
	w.failsToResume(h, "is already using port 7946")
	serves(8312)
	w.must(taken.Close())
	serves(8311, 8312)
}

// setAddress replaces the IPv4 address of a host. The zero address only removes it.
func (w *world) setAddress(h *lab.Host, addr netip.Addr) {
	w.Helper()
	w.succeeds(h.Command(w.Context(), "ip", "-4", "addr", "flush", "dev", "eth0"))
	if addr.IsValid() {
		w.succeeds(h.Command(w.Context(), "ip", "addr", "add", addr.String()+"/24", "dev", "eth0"))
	}
	h.Address = addr
}

func (w *world) failsToResume(h lab.Host, want string) {
	w.Helper()
	info := w.swarmInfo(h)
	if info.LocalNodeState != swarm.LocalNodeStateError || !strings.Contains(info.Error, want) {
		w.Fatalf("%s is %s with the error %q, want an error with %q", h.Name, info.LocalNodeState, info.Error, want)
	}
	w.Log(info.Error)
}

// followed waits until the cluster lists every host at its current address, and every host reaches every task.
func (w *world) followed(hosts []lab.Host) {
	w.Helper()
	began := time.Now()
	for _, h := range hosts {
		w.eventually(40*time.Second, h.Name+" is ready at "+h.Address.String(), func() error {
			n, err := w.node(h.Name)
			switch m := n.ManagerStatus; {
			case err != nil:
				return err
			case n.Status.State != swarm.NodeStateReady || n.Status.Addr != h.Address.String():
				return fmt.Errorf("its status is %+v", n.Status)
			case strings.Contains(n.Status.Message, textNoAddress):
				return fmt.Errorf("it still reports its previous address: %s", n.Status.Message)
			case m != nil && (m.Addr != h.Address.String()+":2377" || m.Reachability != swarm.ReachabilityReachable):
				return fmt.Errorf("its manager status is %+v", *m)
			}
			return nil
		})
	}
	w.answered(ask, hosts, 8310, 9, "node", []string{"h1", "h2", "h3"})
	w.must(w.lab.Ready(w.Context()))
	w.Logf("the cluster has followed after %s", time.Since(began).Round(100*time.Millisecond))
	w.undrifted()
}
