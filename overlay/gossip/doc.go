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
// member, and with a random member every SyncInterval. Large clusters use relay nodes (see relay.go).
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
package gossip
