// Package wire provides the HTTP layer that the cluster routes and the node routes of the Docker Engine API share:
// routing with or without a version prefix, version negotiation, responses for unsupported Docker routes, the error
// format, filters, size-limited JSON bodies, log frames, JSON streams and hijacked connections.
//
// The package never reads the cluster state, a container or a network, and it implements no API resource.
package wire
