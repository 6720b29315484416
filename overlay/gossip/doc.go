// Package gossip connects the nodes of a cluster and carries the endpoint table between them. It owns the membership
// (Serf over memberlist), the broadcast of deltas as Serf events, the anti-entropy that replaces lost events, and the
// gossip keys.
//
// There are three kinds of traffic. UDP packets belong to memberlist, which encrypts them with the primary key. TCP
// streams on the same port use TLS, and both sides verify certificates. The ALPN name separates memberlist's streams
// (ProtocolGossip) from this package's own (ProtocolPull). On the latter, two nodes compare the digests of their
// tables and send each other the missing records, and a node asks how far another one has applied an owner's writes.
//
// Events are fast but unreliable: they may be lost, repeated, reordered or dropped from a full queue. A lost event
// shows as a gap in an owner's sequence numbers or as a difference between digests. Nodes compare digests with each
// new member, and every SyncInterval with a random one. In a large cluster relays stand between them, see relay.go.
//
// A certificate proves that a node was admitted once. Config.Admit decides whether it still belongs to the cluster;
// the package calls it again for each request. A refused node is not a member, and its streams are not served. A node
// may be refused only because its admission has not arrived here yet. It is joined as soon as Admit accepts it.
//
// Nodes need not trust the member that passes on a record: if the record's owner signs, the endpoint table accepts
// only what the owner signed. Stats counts refused data by sender.
//
// The package never changes the kernel's tables, never decides what an endpoint is, and never writes a record.
package gossip
