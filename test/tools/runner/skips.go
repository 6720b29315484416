package main

import (
	"slices"
	"strings"
)

// These are the only features whose absence may skip a test. Many tests detect a feature with the product's own probe,
// so with any other policy a regression in a probe would look like a missing feature.
const (
	// vmFeatures are what Debian's kernel provides and the host's kernel may lack. A virtual machine must run each test
	// that the host skips for them.
	vmFeatures = "ipvs,ipvlan,sctp,wireguard,nfs,mpls,nft-queue,project-quotas,own-machine"
	// optionalPrograms lists test tools that CI does not install, or installs only if the machine has micromamba.
	optionalPrograms = "firewalls,newest-compose,traefik,systemd"
)

// optional returns the variable with which test/framework/need fails a test that lacks any other feature. The caller of
// the runner may add features.
func optional(features string) string { return "SHOAL_OPTIONAL=" + features + ",${SHOAL_OPTIONAL:-}" }

// runsNowhere reports whether a test was skipped for a feature of the virtual machines, but none of them runs the test.
func runsNowhere(id testID, feature string) bool {
	if !slices.Contains(strings.Split(vmFeatures, ","), feature) {
		return false
	}
	return !slices.ContainsFunc(slices.Concat(machines, moreMachines), func(m machine) bool {
		return slices.ContainsFunc(m.tests, func(s selection) bool { return s.includes(id) })
	})
}
