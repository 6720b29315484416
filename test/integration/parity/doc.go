// Package parity tests that the eBPF fast path changes the speed and nothing else. It applies the same setting of a
// host or a task to two clusters, one with each datapath, and compares the results of real traffic on every path. It
// also compares those results with netctl trace. A setting may block the traffic of an outbound gateway, but must never
// change its source address.
//
// By default, TestMatrix runs the known faults and a seeded sample of the other settings. To run all settings:
//
//	go test -tags lab ./test/integration/parity -run TestMatrix -sample 0 -timeout 30m
package parity
