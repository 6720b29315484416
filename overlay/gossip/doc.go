// Package gossip connects the nodes of a cluster and replicates the endpoint table between them. It owns cluster
// membership (Serf over memberlist), the broadcast of changes as Serf events, the anti-entropy protocol that recovers
// lost events, and the gossip keys.
//
// There are three kinds of traffic. memberlist sends UDP packets, which it encrypts with the primary key. TCP streams
// on the same port use mutual TLS, and the ALPN name separates memberlist's streams (ProtocolGossip) from this
// package's streams (ProtocolPull). Nodes use ProtocolPull to compare table digests, to exchange missing records, and
// to query which of an owner's writes a node has applied.
//
// Events are fast but unreliable: they can be lost, duplicated, reordered or dropped from a full queue. A lost event
// appears as a gap in an owner's sequence numbers or as a digest mismatch. A node compares digests with each new
// member, and with a random member every SyncInterval. Large clusters use relay nodes (see relay.go). An idle node
// sends little more than probes (see rounds.go).
//
// A certificate proves only that a node was admitted at some time. Config.Admit decides whether the node still belongs
// to the cluster, and is called for each request. A rejected node is not a member, and its streams are not served. A
// node can be rejected because its admission has not reached this node yet, so it is joined as soon as Admit accepts
// it.
//
// Nodes do not have to trust the member that forwards a record. If the owner signs its records, the endpoint table
// accepts only records with a valid signature. Stats counts rejected data by sender.
//
// The package never changes the kernel's state, and never creates or interprets an endpoint record.
//
// An overloaded node must not look like a failed node, because each false failure adds to the load. When a gossip probe
// is late, the prober opens a TCP connection, which a busy node's kernel still accepts. It then waits for one second
// plus four times the longest recent delay, or twice as long if the node completes a TLS handshake, and sends no other
// probe meanwhile (distance.go). A machine without power accepts no connection, so its failure is detected as fast as
// in an idle cluster. In a congested cluster of more than ten nodes, a node also pauses for up to two seconds after a
// late probe. One slow member is enough for that, and roughly doubles the time until gossip detects a failure.
//
// Failure detection follows measured delays. A node waits about six round trips longer before it gives up a distant
// node. While daemons wait for a CPU, the timeouts between nodes grow by up to 15 seconds.
//
// overlay/endpoint/codec.go defines the record format, wire.go defines the shoal-pull stream, and gossip.go defines the
// Serf events. The record and stream decoders have size limits and fuzz tests.
//
// A node stops sending packets only to peers that were removed, because gossip would otherwise suspect a new node. The
// admission check uses memberlist's AliveDelegate, because Serf's MergeDelegate would reject a whole member list for
// one unknown node.
//
// When the eBPF datapath reports a silent node, shoald opens four TCP connections to the node's gossip port, each 20 ms
// plus one round trip after the previous one. If none is accepted or refused, the endpoint table lists the node as
// unreachable. That ends with the first response, or after five seconds unless gossip confirms the failure.
package gossip
