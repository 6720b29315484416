// Package fastpath is the eBPF datapath for overlay networks and published ports. Its tc programs run on task
// interfaces and on the host's NICs, and have two jobs:
//
//   - Forwarding: they add and remove VXLAN headers, so frames bypass the bridge and the VXLAN device.
//   - Load balancing and NAT: they select a task for each connection to a published port and rewrite its addresses, so
//     the connection bypasses the host's network stack.
//
// The kernel's bridges, VXLAN devices and netfilter rules stay in place as the slow path. The slow path handles ARP,
// broadcasts, frames with an unknown address, encrypted networks, and all traffic while no program is attached. Both
// paths use the links, addresses and wire format that overlay/vxlan plans, so nodes with and without the fast path can
// share a cluster.
//
// The programs and maps are pinned, so they keep working while shoald is not running. An upgrade reuses the maps and
// replaces each program atomically.
//
// # Where to start
//
//	bpf/programs.c  the hooks, and the path of each kind of traffic
//	bpf/maps.h      the maps, flags and load-time constants
//	bpf/mesh.h      how a SYN to a published port reaches a task
//	datapath.go     [Datapath.Apply], which node/netsync calls to reconcile the maps and hooks
//	plan.go         computes the map entries and hooks from a [Desired] state, without accessing the kernel
//	mesh.go         the same for published ports. node/plan decides which ports may bypass the host's firewall
//	balance.go      writes the backends of published ports, and the lease
//	tables.go       reads, compares and writes the maps
//	attach.go       loads and attaches the programs, and adopts those of the previous process
package fastpath
