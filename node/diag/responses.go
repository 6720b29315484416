// Package diag declares the JSON responses of the diagnostic API routes under /shoal/, which package netview serves.
// Clients import it on every operating system, so it never imports the network reconciler or reads a node's state.
package diag

import (
	"fmt"
	"net/netip"
	"time"

	"shoal/control/api"
	"shoal/dataplane/hostfirewall"
	"shoal/dataplane/httpproxy"
	"shoal/dataplane/lb"
	"shoal/dataplane/trace"
	"shoal/node/usage"
	"shoal/overlay/gossip"
	"shoal/overlay/wireguard"
)

// Endpoint is one endpoint on one network.
type Endpoint struct {
	Network, Service, Task, State string
	Addrs                         []netip.Addr
	MAC, Node                     string
	VTEP                          netip.Addr
	Epoch, Seq                    uint64
	// Down is set if gossip counts the node as failed.
	Down bool
}

// Balancer has the kernel's balancer tables of all namespaces.
type Balancer struct {
	Driver, Why string
	// Clients tells whether tasks see the addresses of clients of published ports, and if not, why.
	Clients    string
	Namespaces []Namespace
}

// Namespace has the tables of one namespace.
type Namespace struct {
	// Owner is the owner of the namespace: the node, the routing mesh or a task.
	Owner string `json:"Of"`
	// Driver is the name of the balancer in this namespace.
	Driver string `json:",omitempty"`
	lb.Desired
	PortMappings []hostfirewall.PortMapping `json:"Forwards,omitempty"`
}

// Name is one name on one network.
type Name struct {
	Network, Name string
	Addrs         []netip.Addr
}

// Drift has the differences between desired state and kernel, and the status of the loop.
type Drift struct {
	Loop        LoopStatus
	Differences []string
	// Denied describes which of Shoal's packets the rules of other firewalls on the host drop, or the user's.
	Denied []string `json:",omitempty"`
}

// LoopStatus is the status of the network reconciler's loop. It has the fields of netsync.LoopStatus.
type LoopStatus struct {
	Name            string
	Steps, Failures uint64
	Err             string
	Took            time.Duration
}

// RepairLog has the changes to the kernel by somebody else that this node has undone.
type RepairLog struct {
	// Total counts them since the daemon's start, by part of the network.
	Total map[string]uint64
	// Last has the latest ones, newest first.
	Last []Repair
}

// Repair is one change that was undone.
type Repair struct {
	At   time.Time
	Part string
	// Owner is the owner of the namespace, "" if Change names the namespace.
	Owner  string `json:"In"`
	Change string
}

// Overlay is one overlay network on this node.
type Overlay struct {
	ID, Name string
	VNI      uint32
	Local    netip.Addr
	Port     uint16
	MTU      int // bytes
	// Encrypted is set if the frames go through WireGuard. Blocked is the reason why the node does not carry the
	// network, "" if it does.
	Encrypted bool
	Blocked   string `json:",omitempty"`
	Subnets   []netip.Prefix
	Peers     []Peer
}

// SelfTest reports whether this is the probe network, on which nodes test the data path and which has no tasks.
func (o Overlay) SelfTest() bool { return o.ID == api.ProbeNetwork }

// Peer is an endpoint on another node, with the addresses of its forwarding and neighbour entries.
type Peer struct {
	Task  string
	Addrs []netip.Addr
	MAC   string
	VTEP  netip.Addr
	Node  string
}

// DataPath has the results of the node's self-test of the data path.
type DataPath struct {
	// Driver is what carries the frames of tasks: ebpf or kernel. Why is the reason for that choice.
	Driver, Why string
	// MTU is the size, in bytes, of the largest packet on an overlay network. SoftwareChecksums is set if the kernel
	// computes the checksums of tunnelled packets.
	MTU               int
	SoftwareChecksums bool
	// FilteredPorts lists the published ports whose open connections the kernel carries because of a rule in the host's
	// packet filter, and that rule.
	FilteredPorts []string `json:",omitempty"`
	// FilteredClients does the same for prefixes of clients. The two that follow list those of which the kernel only
	// decides about new connections.
	FilteredClients    []string `json:",omitempty"`
	FilteredNewPorts   []string `json:",omitempty"`
	FilteredNewClients []string `json:",omitempty"`
	// FilteredNodes names the settings of the host because of which the kernel carries the traffic to other nodes.
	FilteredNodes []string `json:",omitempty"`
	// SlowNodes lists the nodes for which the kernel carries the frames of tasks although the driver is ebpf, because
	// this node reaches them with IPsec, or through an unsupported link such as PPP.
	SlowNodes []string `json:",omitempty"`
	// DirectNodes lists the nodes that answer this node's clients themselves, for the ports that ask for that.
	DirectNodes []string       `json:",omitempty"`
	Peers       []DataPathPeer `json:"Ways"`
}

// DataPathPeer is the data path to one node.
type DataPathPeer struct {
	Node string
	VTEP netip.Addr
	// Tested is the time of the last test, zero before the first. MTU is the largest packet that arrives through the
	// tunnel, in bytes.
	Tested time.Time
	MTU    int
	// Trouble describes a problem and its remedy, "" if there is none.
	Trouble string `json:",omitempty"`
}

// Gossip has the gossip's statistics and the state of a change of its keys.
type Gossip struct {
	gossip.Stats
	Keys GossipKeys
}

// GossipKeys is the state of a change of the gossip keys.
type GossipKeys struct {
	// Phase is "settled" if no change is under way, "install" while the nodes get the new key for reading, "use"
	// while they start to send with it, and "" before the leader has counted a first step.
	Phase string
	// Step counts the steps of all changes. Made is the last one that this node has completed.
	Step, Made uint64
	// Since is the start of the step.
	Since time.Time `json:"Since,omitzero"`
	// Waiting lists the nodes that have not completed the step, nil if this node cannot tell.
	Waiting []string
}

// Live is the result of sending one real packet.
type Live struct {
	// Outcome is the sender's result: "connected", "answered", "refused", "no route" or "no answer".
	Outcome string
	// PathNumber is the number of the planned path that the packet took, counted from 1, or 0 for none.
	PathNumber int `json:"Way"`
	// Differs describes the first difference from that path, "" if there is none.
	Differs   string     `json:",omitempty"`
	Sightings []Sighting `json:"Seen"`
	// Notes list what could not be observed.
	Notes []string `json:",omitempty"`
}

// Sighting is one observation of the packet on a link.
type Sighting struct {
	Node string
	// Where is the namespace as in trace.Hop, or the network of the bridge.
	Where, Link string
	// Out is true if the packet left through the link, false if it arrived.
	Out      bool
	Src, Dst netip.AddrPort
	// VNI and VTEP are set if the packet was inside VXLAN.
	VNI  uint32     `json:",omitempty"`
	VTEP netip.Addr `json:",omitzero"`
	// At is the time by the node's clock.
	At time.Time
}

// InVXLAN reports whether the packet was encapsulated. The VNI cannot tell, because outbound gateways use VNI 0.
func (s Sighting) InVXLAN() bool { return s.VTEP.IsValid() }

// Traffic is the traffic of flows to a service.
type Traffic struct {
	// Connections counts new flows of any protocol.
	Connections uint64
	// In is towards the tasks, Out from them. Bytes include the IP headers.
	BytesIn, BytesOut     uint64
	PacketsIn, PacketsOut uint64
	// Failed counts TCP connections that were refused or got no answer, as far as the kernel tells.
	Failed uint64 `json:",omitempty"`
}

// Add adds the counters of o to t.
func (t *Traffic) Add(o Traffic) {
	t.Connections, t.Failed = t.Connections+o.Connections, t.Failed+o.Failed
	t.BytesIn, t.BytesOut = t.BytesIn+o.BytesIn, t.BytesOut+o.BytesOut
	t.PacketsIn, t.PacketsOut = t.PacketsIn+o.PacketsIn, t.PacketsOut+o.PacketsOut
}

// Usage is the use of one backend of a service through one kind of address. It is counted on the node of the client,
// or on the entry node for clients from outside.
type Usage struct {
	Service string
	// Via is "virtual IP", "mesh", "host port", or "direct" for clients that
	// connect to a task's own address.
	Via string
	// Task and Backend (its address) are "" in sums over all backends.
	Task    string `json:",omitempty"`
	Backend string `json:",omitempty"`
	// Open is the number of current connections, without TCP connections that have ended.
	Open int
	// Total is the traffic since Top.Since. It never decreases.
	Total Traffic
}

// Top has the use of all services.
type Top struct {
	// Node is the node that counted, "" for the sum over the cluster.
	Node string
	// At is the time of the reading and Since the start of Total, by the node's clock.
	At, Since time.Time
	Usage     []Usage
	// HTTP contains the requests through the HTTP proxy since the proxy started.
	HTTP []ServiceRequests `json:",omitempty"`
	// Cut is set if there were more flows than a node reads, so that the totals are too low.
	Cut bool `json:",omitempty"`
	// Notes list what could not be read.
	Notes []string `json:",omitempty"`
}

// ServiceRequests counts the HTTP requests for one service.
type ServiceRequests struct {
	Service string
	httpproxy.Requests
}

// Samples has the last sample of nodes, and of the running tasks of services.
type Samples struct {
	Nodes []NodeSample
	Tasks []TaskSample
	// Notes list what could not be read.
	Notes []string `json:",omitempty"`
}

// NodeSample is what a node uses.
type NodeSample struct {
	NodeID, Hostname string
	usage.NodeSample
	// Repairs counts the changes to the kernel by somebody else that the node has undone in the last ten minutes, up
	// to the length of RepairLog.Last. LastRepair is the time of the last of them.
	Repairs    int       `json:",omitempty"`
	LastRepair time.Time `json:",omitzero"`
}

// TaskSample is what a task uses.
type TaskSample struct {
	usage.TaskSample
	// Service is the name of its service.
	Service string
	NodeID  string
}

// History has the last hour of a service.
type History struct {
	// Points are the sums over its tasks on all nodes, one for each usage.Step, the oldest first.
	Points []usage.Point
	// Notes list what could not be read.
	Notes []string `json:",omitempty"`
}

// Talks tells which service talks to which.
type Talks struct {
	At    time.Time
	Talks []Talk
	// Notes list what could not be read.
	Notes []string `json:",omitempty"`
}

// Talk is the use of a service by the tasks of another one, through one kind of address.
type Talk struct {
	// From is the name of the clients' service, or of a standalone container. It is "" for clients of published
	// ports. To is the name of a service, and Via is as in Usage.
	From    string `json:",omitempty"`
	To, Via string
	// TraceFrom, TraceTo and TraceProtocol are what Trace takes as from, to and protocol for one such connection.
	TraceFrom, TraceTo string
	TraceProtocol      string `json:",omitempty"`
	// Open is the number of current connections. Failed is the same as Total.Failed.
	Open   int
	Failed uint64
	// Total decreases only in a sum from which a node is missing, or whose shoald has restarted.
	Total Traffic
}

// Route is the answer to a trace: the query, the resolved name, and every path that the packet may take.
type Route struct {
	// Node is the name of the node on which the packet starts or enters the cluster.
	Node     string
	From, To string
	// Protocol is "tcp", "udp", "sctp", or "ping".
	Protocol string
	// Name tells how the destination's name was resolved, "" if it was an address.
	Name string `json:",omitempty"`
	// Checks contains the steps of a request up to the selection of a task, if To is a URL.
	Checks []Check `json:",omitempty"`
	Paths  []trace.Path
	// Notes list what could not be read.
	Notes []string `json:",omitempty"`
	// Live is the result of the real packet, if one was requested.
	Live *Live `json:",omitempty"`
}

// Check is one step of a traced HTTP request.
type Check struct {
	// Step is "name", "proxy", "certificate", "route" or "task".
	Step   string
	Failed bool `json:",omitempty"`
	Detail string
}

// Tunnels is the state of the node's encrypted networks and of its paths to tunnel nodes.
type Tunnels struct {
	// Missing is the reason why the node cannot encrypt, "" if it can.
	Missing string
	// Epoch and OldestEpoch are the newest and the oldest valid epochs of keys in the cluster.
	Epoch       uint64
	OldestEpoch uint64 `json:"Floor"`
	// SendingEpoch is the newest epoch under which this node already sends to all of its partners.
	SendingEpoch uint64 `json:"Settled"`
	// Waiting lists the nodes that do not send under the newest keys yet.
	Waiting []string
	Devices []Device
	// Paths is empty in a cluster without tunnel nodes.
	Paths []TunnelPath `json:",omitempty"`
}

// TunnelPaths lists the paths that are down first, then relayed paths, then direct paths.
type TunnelPaths struct {
	Paths []TunnelPath `json:",omitempty"`
	// Notes explains why paths may be missing.
	Notes []string `json:",omitempty"`
}

// TunnelPath is the api.TunnelPath from Node to Peer. Node, Peer and Relay are host names.
type TunnelPath struct {
	NodeID, Node string
	PeerID, Peer string
	Up           bool
	Relay        string         `json:",omitempty"`
	Endpoint     netip.AddrPort `json:",omitzero"`
	RoundTrip    time.Duration  `json:",omitempty"`
}

// State returns "direct", "via RELAY" or "down".
func (p TunnelPath) State() string {
	switch {
	case !p.Up:
		return "down"
	case p.Relay != "":
		return "via " + p.Relay
	}
	return "direct"
}

// RoundTripText returns the round-trip time in milliseconds, or "-" if it is unknown.
func (p TunnelPath) RoundTripText() string {
	if p.RoundTrip == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f ms", p.RoundTrip.Seconds()*1000)
}

// Summary describes the path in one phrase.
func (p TunnelPath) Summary() string {
	text := p.State()
	switch {
	case !p.Endpoint.IsValid():
	case !p.Up:
		text += ", no response from " + p.Endpoint.String()
	case p.Relay == "":
		text += " to " + p.Endpoint.String()
	}
	if p.RoundTrip > 0 {
		text += ", round trip " + p.RoundTripText()
	}
	return text
}

// Device is the kernel's state of one WireGuard device.
type Device struct {
	Name   string
	Port   uint16 // UDP
	Public wireguard.Key
	MTU    int // bytes
	Up     bool
	Peers  []DevicePeer
}

// DevicePeer is another node on a WireGuard device.
type DevicePeer struct {
	Node     string
	Public   wireguard.Key
	Addr     netip.Addr     // inside WireGuard
	Endpoint netip.AddrPort // on the underlay, from which it sent last
	// Partner is set if both nodes are on an encrypted network, Live if the peer has answered on this device lately,
	// and Sends if this node sends to the peer through this device.
	Partner, Live, Sends bool
}
