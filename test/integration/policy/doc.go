// Package policy tests network policy on a lab. The connectivity matrix compares a reference model, netctl trace and
// real packets for random labels.
package policy
