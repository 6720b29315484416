// Package ports has the tests that send real packets to the published ports of a node whose programs (overlay/fastpath)
// decide about new connections. They need no containers, so they also run under Debian's kernel. It has no code of its
// own.
package ports
