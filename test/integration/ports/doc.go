// Package ports sends real packets to published ports whose new connections are load balanced by the eBPF datapath
// (overlay/fastpath). The tests need no containers, so they also run on Debian's kernel. The package contains only
// tests.
package ports
