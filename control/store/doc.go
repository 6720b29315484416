// Package store keeps the cluster state in indexed, immutable in-memory tables (go-memdb), with one table per api.Kind.
// It applies each api.Op and rejects operations that break an invariant: each name, published port, address and VXLAN
// identifier has one owner, and no object refers to a missing network or service. The package also writes and reads
// snapshots, and notifies watchers of changes.
//
// The package never uses a clock, random numbers, Raft or the network. The caller passes the time and the index to each
// Commit, so managers that commit the same operations have byte-identical state. Neither the store nor its callers may
// modify a stored object.
package store
