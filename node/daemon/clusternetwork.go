package daemon

import (
	"errors"
	"maps"

	"shoal/control/api"
	"shoal/node/membership"
	"shoal/node/netview"
	"shoal/node/peer"
	"shoal/node/plan"
	"shoal/overlay/selftest"
)

// clusterNetwork is the member's network, with the kernel drivers and sockets that it uses.
type clusterNetwork struct {
	*membership.Membership
	m      *member
	self   plan.Self
	kernel Kernel
	names  Names
	prober *selftest.Prober
	// peerServer answers queries of other nodes about this one's network, peerClient sends such queries.
	peerServer *peer.Server
	peerClient *peer.Client
	meter      *netview.Meter
	tunnels    *tunnels
}

// targets returns the nodes to which the data path is tested.
func (n *clusterNetwork) targets() selftest.Targets {
	_, _, nodes := n.AssignedObjects()
	t := plan.ProbeTargets(n.Syncer().Self(), nodes, n.Table().View().Down)
	t.DroppedBy, t.Direct = n.Syncer().DataPathDroppedBy(), n.Syncer().DirectTargets()
	return t
}

// setEpochs creates and drops keys of this node to match the valid epochs. After an error, encrypted networks are not
// carried.
func (n *clusterNetwork) setEpochs(e api.KeyEpochs) {
	changed, err := n.tunnels.follow(e)
	if err != nil {
		n.m.d.cfg.Logger.Error("the node has no keys for encrypted networks", "epoch", e.Current, "error", err)
	}
	if changed {
		n.Syncer().Trigger()
	}
}

// describe adds the state of the gossip keys and the tunnels to the report. While the kernel refuses to create
// tunnels, it reports that the node cannot encrypt.
func (n *clusterNetwork) describe(r *api.NodeReport) {
	r.GossipStep = n.GossipStep()
	r.Tunnel = n.tunnels.report(n.self.ID, n.Syncer().Desired().TunnelEpoch)
	condition := n.Syncer().EncryptionError()
	if condition == nil || n.tunnels.missing != nil {
		return
	}
	missing := maps.Clone(r.Capabilities.Missing)
	if missing == nil {
		missing = map[string]string{}
	}
	missing[api.MissingEncryption] = condition.Error()
	r.Capabilities.Encryption, r.Capabilities.Missing = nil, missing
}

// close ends the gossip and closes the kernel drivers. The kernel state and the tasks' name server stay for the next
// run, or for clearNetwork.
func (n *clusterNetwork) close() error {
	n.peerClient.Close()
	n.names.Close()
	n.meter.Close()
	return errors.Join(n.Gossip().Shutdown(), n.peerServer.Close(), n.kernel.Close())
}
