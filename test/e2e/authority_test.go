//go:build lab

package e2e

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"shoal/control/ca"
)

// authorityChanges: the cluster gets another certificate authority, node by node, and no
// request is lost. Whoever has a copy of a node's certificate is out afterwards, also
// with a connection that was open.
func authorityChanges(w *world) {
	web := w.start("ca-web", 3, published(8211, network.TCP))
	w.answered(ask, w.lab.Hosts(), 8211, 30, "task", slots("ca-web", web))
	copied, err := ca.LoadIdentity(w.host(3).State+"/certificates", nil)
	w.must(err)
	thief := ca.ClientConfig(ca.NewSource(copied), ca.ExpectedPeer{}, "h2")
	manager := w.host(1).Address.String() + ":2377"
	open, err := tls.Dial("tcp", manager, thief)
	w.must(err)
	defer open.Close()

	end := w.startLoad(8211, w.lab.Hosts()...)
	began := time.Now()
	w.rotateCA()
	w.eventually(30*time.Second, "every node has a certificate of the new authority", w.oneAuthority)
	took := time.Since(began)
	if asked, failed := end(); len(failed) > 0 {
		w.Errorf("%d of %d requests failed while the authority changed: %.10q", len(failed), asked, failed)
	} else {
		w.Logf("%d requests while the authority changed in %s, none failed", asked, took.Round(time.Millisecond))
	}

	w.must(open.SetReadDeadline(time.Now().Add(5 * time.Second)))
	if _, err := io.Copy(io.Discard, open); errors.Is(err, os.ErrDeadlineExceeded) {
		w.Error("a connection with a certificate of the former authority stays open")
	}
	if conn, err := tls.Dial(
		"tcp", manager, ca.ClientConfig(ca.NewSource(copied), ca.ExpectedPeer{}, "h2")); err == nil {
		conn.Close()
		w.Error("a copy of a former certificate is taken for a node")
	}
	w.must(w.scale("ca-web", 6))
	w.answered(ask, w.lab.Hosts(), 8211, 45, "task", slots("ca-web", w.running("ca-web", 6, 30*time.Second)))
	w.must(w.lab.KillDaemon(w.Context(), w.host(2)))
	w.must(w.lab.Heal(w.Context()))
	w.agreed()
}

// rotateCA does what `docker swarm ca --rotate` does.
func (w *world) rotateCA() {
	w.Helper()
	var now swarm.Swarm
	w.must(w.call(http.MethodGet, "/swarm", nil, &now))
	now.Spec.CAConfig.ForceRotate++
	w.must(w.call(http.MethodPost, fmt.Sprintf("/swarm/update?version=%d", now.Version.Index), now.Spec, nil))
}

// oneAuthority returns nil once every node says what the swarm says of its authority.
func (w *world) oneAuthority() error {
	var now swarm.Swarm
	if err := w.call(http.MethodGet, "/swarm", nil, &now); err != nil {
		return err
	}
	if now.RootRotationInProgress {
		return errors.New("it goes on")
	}
	var nodes []swarm.Node
	if err := w.call(http.MethodGet, "/nodes", nil, &nodes); err != nil {
		return err
	}
	for _, n := range nodes {
		if n.Description.TLSInfo.TrustRoot != now.TLSInfo.TrustRoot {
			return fmt.Errorf("%s trusts another authority", n.Description.Hostname)
		}
	}
	return nil
}
