// Package tunnel tests clusters with nodes behind NAT, and checks that their traffic never leaves WireGuard. The
// package contains only tests.
package tunnel
