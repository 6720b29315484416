// Package logopts validates the log driver and log options of a container or service, and converts them to the limits
// that a node applies. It writes no logs.
package logopts
