// Package selftest tests the data path between nodes: whether tunnelled packets arrive at all, whether they arrive if
// their checksum is left to the network card, and how large they may be. It sends ordinary datagrams over the probe
// network, a VXLAN without tasks, so that they take the same path as tasks' packets. It also answers the datagrams of
// other nodes. Where direct return is wanted, it tests that too.
//
// It owns the test's sockets and the texts that describe the results. It changes nothing in the kernel. Its caller
// selects the peers and decides what to do about the results.
//
// Cost: a healthy path is tested when the peer is new and then about every ten minutes, with three requests of one
// packet each.
package selftest
