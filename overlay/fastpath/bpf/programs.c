// The programs that carry frames past the bridges, the VXLAN devices and, for published ports, the host's network stack. A
// frame that is in any way unusual takes the way over these: so all checks that they have apply.
//
//	task ── veth ── [from_task] ── shortcut ── [to_wire] ── network card           a task sends to another host or a client
//	network card ── [from_wire] ── shortcut ── [to_task] ── veth ── task           and receives
//	task ── veth ── [from_task] ── veth ── task                                    both are on this host
//	network card ── [from_wire] ── network card                                    a client and a task on another host
//	bridge ── [from_bridge] ── shortcut ── [to_wire] ── network card               an answer that the kernel has carried so far
//	[from_wire] or [to_wire] ── shortcut ── [to_task] ── bridge ── VXLAN device    what wrap rejects
//	network card ── [from_wire] ── veth ── task                                    a client calls a port in host mode
//	task ── veth ── [from_gateway] ── network card                                 and gets its answer
//
// from_task, from_bridge and to_task are attached in the network's namespace, the others in the host's. The
// shortcut is a veth pair between the two. Addresses and ports are in network byte order.
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stddef.h>
#include <stdbool.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "GPL";

#define NEXT (-1) // the kernel goes on with the frame
#define DROP 2

#include "tables.h"
#include "wire.h"
#include "tunnel.h"
#include "hops.h"
#include "connections.h"
#include "balance.h"
#include "mesh.h"
#include "direct.h"

#include "from_task.h"
#include "from_gateway.h"
#include "from_bridge.h"
#include "to_wire.h"
#include "from_wire.h"
#include "to_task.h"
