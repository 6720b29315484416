// Package ca implements the cluster's certificate authority (CA) and node identity. It owns the root certificate, the
// node certificates, the join tokens that pin the root, the TLS configuration of every connection between nodes, and
// the file that stores a node's key and certificate.
//
// The package only opens connections to an External CA. It never reads the cluster state or decides who may join:
// callers provide the root, the identity and the time. Every type that contains a key or token redacts it when printed,
// so secrets never reach a log.
package ca
