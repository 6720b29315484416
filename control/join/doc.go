// Package join adds nodes to the cluster. It exchanges a join token and a certificate request for a node certificate,
// renews certificates, and lets a new manager request to become a Raft voter. Server runs on the managers. Nodes call
// Join and Renew.
//
// The package never sends gossip keys or other cluster state. A node receives those from package dispatch after it has
// authenticated with its certificate. The exceptions are the unlock key, which a new manager needs before it writes to
// disk, and the Roster, which a tunnel node needs to reach the leader.
package join

import "time"

// The routes on the control port.
const (
	joinPath      = "/join"
	tunnelPath    = "/join/tunnel"
	forwardedPath = "/join/forwarded"
	peersPath     = "/tunnel/peers"
	renewPath     = "/renew"
	voterPath     = "/raft/join"
	unlockKeyPath = "/unlock-key"
)

const (
	// joinTimeout is how long Join keeps trying; Docker uses the same time.
	joinTimeout = 20 * time.Second
	// callTimeout bounds one request to one manager.
	callTimeout = 5 * time.Second
	// refusalTries is the number of transient refusals after which a refusal counts as final. Managers that are not
	// busy give so many within one and a half seconds.
	refusalTries = 15
	// conflictTries bounds the attempts to get a free node number while other machines join as well.
	conflictTries = 16
)
