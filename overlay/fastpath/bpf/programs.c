// The tc programs of the eBPF datapath. to_bridge runs at the egress hook of an interface, and the others at ingress.
//
// Each overlay network has a network namespace with a bridge, a VXLAN device and a veth pair to each local task. The
// path through these devices, and through netfilter for published ports, is the "slow path". It is always complete. A
// program returns TC_ACT_UNSPEC for every packet that is unusual in any way, so all checks of the slow path apply to
// it.
//
// eBPF can leave a namespace only through a veth pair (bpf_redirect_peer). A "transit veth" therefore connects each
// network's namespace to the host's namespace.
//
//	Program       Namespace  Interface
//	from_task     network    a task's bridge port
//	from_bridge   network    the bridge of the ingress network
//	to_bridge     network    the bridge of the ingress network
//	to_task       network    the transit veth
//	to_wire       host       the transit veth
//	from_wire     host       a NIC, or a layer 3 interface such as a WireGuard device
//	from_gateway  host       the gateway bridge port of a task that publishes a port in host mode, and the
//	                         veth to the ingress namespace while the HTTP proxy runs
//
//	Traffic                                     Path
//	task to local task                          task → [from_task] → task
//	task to remote task or client               task → [from_task] → transit → [to_wire] → NIC
//	remote task or client to local task         NIC → [from_wire] → transit → [to_task] → task
//	client to remote task, and the reply        NIC → [from_wire] → NIC
//	client to a port in host mode               NIC → [from_wire] → task
//	the reply from a port in host mode          task → [from_gateway] → NIC
//	client to the HTTP proxy, and the reply     as in host mode
//	HTTP proxy to local task                    proxy → [to_bridge] → task
//	HTTP proxy to remote task                   proxy → [to_bridge] → transit → [to_wire] → NIC
//	a task's reply to the HTTP proxy            [from_wire], [to_wire] → transit → [to_task] → proxy
//	a reply that began on the slow path         bridge → [from_bridge] → transit → [to_wire] → NIC
//	a frame that eBPF cannot encapsulate        [from_wire], [to_wire] → transit → [to_task] → bridge → VXLAN
//
// The head of mesh.h follows a SYN from the NIC to a task, step by step.
//
// Addresses and ports are in network byte order. Callers pass a constant for a parameter named ipv6, so clang compiles
// a separate copy of the function for each address family.
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tcp.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stddef.h>
#include <stdbool.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

char _license[] SEC("license") = "GPL";

#include "maps.h"      // everything that is shared with Go: load-time constants, flags and maps
#include "packet.h"    // header parsing, checksums and NAT
#include "checksum.h"  // verification of TCP and UDP checksums
#include "vxlan.h"     // encapsulation and decapsulation
#include "nexthop.h"   // cached FIB lookups, and transmission
#include "transit.h"   // hints between the programs at a transit veth
#include "silence.h"   // early detection of failed nodes
#include "conntrack.h" // lookup, creation and refresh of conntrack entries
#include "decisions.h" // a cache in front of conntrack
#include "balance.h"   // backend selection
#include "mesh.h"      // published ports: client to task, and task to client
#include "direct.h"    // direct return

// has_valid_source reports whether a task uses its own MAC and IP address. Other frames go to the bridge, which filters
// them. IPv6 other than TCP and UDP also goes there, because neighbor discovery claims an address in its payload.
static __always_inline bool has_valid_source(const struct source_addrs *own, const struct ethernet *eth, void *end)
{
	if (!same_mac(eth->h_source, own->mac))
		return false;
	if (eth->h_proto == bpf_htons(ETH_P_IP)) {
		const struct iphdr *ip = (void *)(eth + 1);
		return (void *)(ip + 1) <= end && ip->saddr && ip->saddr == own->ip4;
	}
	if (eth->h_proto != bpf_htons(ETH_P_IPV6))
		return false;
	const struct ipv6hdr *ip = (void *)(eth + 1);
	if ((void *)(ip + 1) > end)
		return false;
	if (ip->nexthdr != IPPROTO_TCP && ip->nexthdr != IPPROTO_UDP)
		return false;
	const __u32 *from = ip->saddr.in6_u.u6_addr32;
	return from[0] == own->ip6[0] && from[1] == own->ip6[1] && from[2] == own->ip6[2] && from[3] == own->ip6[3] &&
	       (from[0] | from[1] | from[2] | from[3]);
}

// verify_source returns the addresses of the task that sent the frame, or NULL if the frame fails the anti-spoofing
// check.
static __always_inline struct source_addrs *verify_source(struct __sk_buff *skb)
{
	void *end = (void *)(long)skb->data_end;
	struct ethernet *eth = (void *)(long)skb->data;
	// The kernel has already moved a VLAN tag from the frame to the skb's metadata.
	if ((void *)(eth + 1) > end || skb->vlan_present)
		return NULL;
	struct source_key key = {cfg_vni, skb->ifindex};
	struct source_addrs *own = bpf_map_lookup_elem(&sources, &key);
	return own && has_valid_source(own, eth, end) ? own : NULL;
}

// from_task redirects a task's frame to a local task, or to the host's namespace. It encapsulates frames for other
// nodes, except for replies that may use direct return.
SEC("tc") int from_task(struct __sk_buff *skb)
{
	struct source_addrs *own = verify_source(skb);
	struct ethernet *frame = (void *)(long)skb->data;
	if (!own || (void *)(frame + 1) > (void *)(long)skb->data_end)
		return TC_ACT_UNSPEC;
	struct ethernet eth = *frame;
	// On the ingress network, a task may send only to entry nodes. The bridge drops and counts other frames.
	if (cfg_is_ingress && (eth.h_dest[2] != 169 || eth.h_dest[3] != 254))
		return TC_ACT_UNSPEC;
	bool direct = allows_direct_return(eth.h_dest);
	if (direct)
		eth.h_dest[4] &= ~DIRECT_RETURN_BIT;
	struct fdb_entry *to = fdb_lookup(cfg_vni, eth.h_dest);
	if (!to || (direct && (!to->vtep || cfg_underlay6)))
		return TC_ACT_UNSPEC;
	if (!to->vtep) {
		if (!to->task_ifindex) // the node's own load balancer: to_wire handles the reply
			return cross_transit(skb, cfg_transit_ifindex, HINT_NONE, 0);
		bpf_skb_change_type(skb, PACKET_HOST);
		return bpf_redirect_peer(to->task_ifindex, 0);
	}
	if (!cfg_is_ingress)
		watch_node(skb, to->vtep);
	// The VXLAN device fragments oversized frames, or reports the MTU to the task.
	if (!fits_mtu(skb, ETH_HLEN, to->mtu, eth.h_proto == ether_type(true)))
		return TC_ACT_UNSPEC;
	if ((direct && own->direct_return) || vxlan_encap(skb, &eth, to->vtep, cfg_vni))
		return cross_transit(skb, cfg_transit_ifindex, to->layer3 ? HINT_NONE : HINT_NIC, to->host_ifindex);
	return TC_ACT_UNSPEC;
}

// These are not inlined, so that each has its own stack frame.
static __noinline int host_mode_reply4(struct __sk_buff *skb) { return forward_reply(skb, ETH_HLEN, true, false); }
static __noinline int host_mode_reply6(struct __sk_buff *skb) { return forward_reply(skb, ETH_HLEN, true, true); }

// from_gateway forwards a task's replies to the clients of its ports in host mode, and the HTTP proxy's replies.
SEC("tc") int from_gateway(struct __sk_buff *skb)
{
	if (!cfg_mesh_vni || (skb->ifindex != cfg_mesh_ifindex && !verify_source(skb)))
		return TC_ACT_UNSPEC;
	return skb->protocol == ether_type(true) ? host_mode_reply6(skb) : host_mode_reply4(skb);
}

// to_task sets this skb mark on replies that the host's programs have rejected, so that from_bridge does not redirect
// them again. dataplane/netfilter/marks.go lists all marks.
#define SKB_MARK_SLOW_PATH 0x50ec0000

// from_bridge intercepts replies just before they reach the load balancer in the ingress namespace, and redirects them
// to to_wire. These replies come from the VXLAN device, from a task that has no program yet, or from a program that
// left them to the bridge. netfilter cannot NAT them while their connection is in the state TCP_CONNTRACK_NONE.
SEC("tc") int from_bridge(struct __sk_buff *skb)
{
	if (skb->mark == SKB_MARK_SLOW_PATH) {
		skb->mark = 0;
		return TC_ACT_UNSPEC;
	}
	struct ethernet *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end || skb->vlan_present ||
	    (eth->h_proto != ether_type(false) && eth->h_proto != ether_type(true)))
		return TC_ACT_UNSPEC;
	struct fdb_entry *to = fdb_lookup(cfg_vni, eth->h_dest);
	if (!to || to->vtep || to->task_ifindex)
		return TC_ACT_UNSPEC;
	return cross_transit(skb, cfg_transit_ifindex, HINT_NONE, 0);
}

// to_bridge sends the TCP segments of the ingress namespace's own sockets past the bridge. It also watches the SYNs of
// the connections that the kernel's load balancer sets up.
SEC("tc") int to_bridge(struct __sk_buff *skb)
{
	struct ethernet *eth = (void *)(long)skb->data;
	struct iphdr *ip = (void *)(eth + 1);
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return TC_ACT_UNSPEC;
	// Forwarded frames have an ingress interface, and so do the frames that to_wire has returned. Without the
	// lease, to_wire may belong to an older release, which would drop the frame.
	bool bypass = !skb->ingress_ifindex && eth->h_proto == ether_type(false) && ip->protocol == IPPROTO_TCP &&
		      is_mesh_mac(eth->h_source) && has_lease();
	if (!bypass && !opens_connection(skb))
		return TC_ACT_UNSPEC;
	struct fdb_entry *to = fdb_lookup(cfg_vni, eth->h_dest);
	if (!to)
		return TC_ACT_UNSPEC;
	if (to->vtep)
		watch_node(skb, to->vtep);
	__u32 ifindex = to->vtep ? cfg_transit_ifindex : to->task_ifindex;
	return bypass && ifindex ? bpf_redirect(ifindex, 0) : TC_ACT_UNSPEC; // bpf_redirect_peer requires ingress
}

// send_from_socket encapsulates and sends a frame from to_bridge. to_bridge cannot encapsulate it, because the result
// could exceed the MTU of the transit veth.
static __noinline int send_from_socket(struct __sk_buff *skb)
{
	struct ethernet *eth = pull_headers(skb, sizeof(*eth));
	struct fdb_entry *to = eth ? fdb_lookup(cfg_mesh_vni, eth->h_dest) : NULL;
	if (!to || !to->vtep)
		return TC_ACT_SHOT;
	struct backend_path path = {*eth, *to};
	int action = send_through_overlay(skb, &path);
	return action == TC_ACT_UNSPEC ? cross_transit(skb, skb->ifindex, HINT_NONE, 0) : action; // back to the bridge
}

// send_encapsulated4 and send_encapsulated6 send a frame that from_task has encapsulated. They drop the packets that
// the kernel itself sends on a new interface. They are not inlined, because Linux 6.1 limits the stack frames of
// to_wire and forward_reply to 512 bytes in total.
static __noinline int send_encapsulated4(struct __sk_buff *skb)
{
	struct outer4 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end || h->eth.h_proto != ether_type(false) ||
	    h->ip.saddr != cfg_vtep4 || h->ip.protocol != IPPROTO_UDP || h->tunnel.udp.dest != cfg_vxlan_port)
		return TC_ACT_SHOT;
	__u32 vtep = h->ip.daddr;
	if (take_hint(skb) == HINT_NIC)
		return send_to_node4(skb, vtep, hinted_ifindex(skb));
	struct node *node = bpf_map_lookup_elem(&hosts, &vtep);
	return node ? send_to_node(skb, vtep, node->ifindex, node->layer3, false) : TC_ACT_SHOT;
}

static __noinline int send_encapsulated6(struct __sk_buff *skb)
{
	struct outer6 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end || h->eth.h_proto != ether_type(true))
		return TC_ACT_SHOT;
	const struct address *addrs = (void *)h + offsetof(struct outer6, ip.saddr), own = own_vtep6();
	if (!same_address(&addrs[0], &own) || h->ip.nexthdr != IPPROTO_UDP || h->tunnel.udp.dest != cfg_vxlan_port)
		return TC_ACT_SHOT;
	__u32 vtep = addr_hash(&addrs[1]);
	struct node *node = bpf_map_lookup_elem(&hosts, &vtep);
	int action = node ? send_to_node(skb, vtep, node->ifindex, node->layer3, true) : TC_ACT_SHOT;
	return action == TC_ACT_UNSPEC ? bpf_redirect(skb->ifindex, 0) : action; // back, for the VXLAN device
}

// to_wire sends frames to other nodes, and replies to the clients of the routing mesh.
SEC("tc") int to_wire(struct __sk_buff *skb)
{
	struct ethernet *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	if (is_mesh_mac(eth->h_dest)) {
		int action = forward_mesh_reply(skb, ETH_HLEN, eth->h_proto);
		if (action == DELIVER_TO_SOCKET)
			return cross_transit(skb, skb->ifindex, HINT_SOCKET, 0);
		return action == TC_ACT_UNSPEC ? bpf_redirect(skb->ifindex, 0) : action; // back, for the load balancer
	}
	if (is_mesh_mac(eth->h_source))
		return send_from_socket(skb);
	if (cfg_underlay6)
		return send_encapsulated6(skb);
	return cfg_mesh_vni && allows_direct_return(eth->h_dest) ? forward_direct_reply(skb) : send_encapsulated4(skb);
}

// may_be_udp reports whether the IP packet at an offset is UDP, or cannot be read.
static __always_inline bool may_be_udp(struct __sk_buff *skb, __u32 l3_off, bool ipv6)
{
	__u8 *ip = pull_headers(skb, l3_off + sizeof(struct iphdr));
	if (!ip)
		return true;
	ip += l3_off;
	return (ipv6 ? ip[offsetof(struct ipv6hdr, nexthdr)] : ip[offsetof(struct iphdr, protocol)]) == IPPROTO_UDP;
}

// is_vxlan reports whether the IP packet at an offset is a datagram for the VXLAN port, in the underlay's family.
static __always_inline bool is_vxlan(struct __sk_buff *skb, __u32 l3_off, bool ipv6)
{
	if (ipv6 != cfg_underlay6)
		return false;
	void *frame = pull_headers(skb, l3_off + ip_hlen(ipv6) + sizeof(struct udphdr));
	if (!frame)
		return false;
	struct iphdr *ip4 = frame + l3_off;
	struct ipv6hdr *ip6 = frame + l3_off;
	struct udphdr *udp = frame + l3_off + ip_hlen(ipv6);
	return (ipv6 ? ip6->nexthdr == IPPROTO_UDP : ip4->ihl == 5 && ip4->protocol == IPPROTO_UDP) &&
	       udp->dest == cfg_vxlan_port;
}

// source_vtep4 and source_vtep6 return the sender's key in the map hosts, or 0 if the datagram needs the slow path.
static __always_inline __u32 source_vtep4(const struct outer4 *h)
{
	if (h->tunnel.udp.check || h->ip.frag_off & IP_FRAGMENT_MASK || (h->ip.tos & ECN_CE) == ECN_CE)
		return 0;
	return h->ip.saddr;
}

// The outer checksum must be present, but is not verified (RFC 7348, section 5). The task verifies the inner checksum.
static __always_inline __u32 source_vtep6(const struct outer6 *h)
{
	const struct address *addrs = (void *)h + offsetof(struct outer6, ip.saddr), own = own_vtep6();
	if (!same_address(&addrs[1], &own) || !h->tunnel.udp.check || (h->ip.flow_lbl[0] >> 4 & ECN_CE) == ECN_CE)
		return 0;
	__u32 vtep = addr_hash(&addrs[0]);
	struct address *known = bpf_map_lookup_elem(&vteps6, &vtep);
	return known && same_address(known, &addrs[0]) ? vtep : 0;
}

// deliver_frame decapsulates a VXLAN datagram and redirects the inner frame to its network's namespace. It is not
// inlined, because Linux 6.1 leaves only 64 bytes of stack for from_wire.
static __noinline int deliver_frame(struct __sk_buff *skb, enum hint hint)
{
	struct tunnel *t = (void *)(long)skb->data + ETH_HLEN + ip_hlen(cfg_underlay6);
	if ((void *)(t + 1) > (void *)(long)skb->data_end)
		return TC_ACT_UNSPEC;
	struct ethernet inner = t->inner;
	struct fdb_entry *to = fdb_lookup(t->vni, inner.h_dest);
	if (!to || to->vtep)
		return TC_ACT_UNSPEC;
	if (to->task_ifindex)
		hint = HINT_TASK;
	bool ipv6 = inner.h_proto == ether_type(true);
	bool may_be_segmented = hint == HINT_NONE || may_be_udp(skb, ETH_HLEN + vxlan_overhead(cfg_underlay6), ipv6);
	if (may_be_segmented && !skb->gso_size && is_on_detour(skb))
		return TC_ACT_UNSPEC;
	if (!vxlan_decap(skb, may_be_segmented, ipv6)) {
		start_detour(skb);
		return TC_ACT_UNSPEC;
	}
	if (!set_ethernet_header(skb, &inner))
		return TC_ACT_SHOT;
	return cross_transit(skb, to->host_ifindex, hint, to->task_ifindex);
}

// from_node checks the sender of a VXLAN datagram, and delivers the inner frame. If the frame is a reply to a client of
// the routing mesh, from_node sends it straight to the client.
static __always_inline int from_node(struct __sk_buff *skb, bool outer_ipv6)
{
	__u32 l3_off = ETH_HLEN + vxlan_overhead(outer_ipv6);
	void *frame = pull_headers(skb, l3_off);
	if (!frame)
		return TC_ACT_UNSPEC;
	note_packet_from(outer_ipv6 ? addr_hash(frame + offsetof(struct outer6, ip.saddr))
				    : ((struct outer4 *)frame)->ip.saddr);
	__u32 vtep = outer_ipv6 ? source_vtep6(frame) : source_vtep4(frame);
	if (!vtep)
		return TC_ACT_UNSPEC;
	struct tunnel *t = frame + ETH_HLEN + ip_hlen(outer_ipv6);
	struct node *node = bpf_map_lookup_elem(&hosts, &vtep);
	if (t->flags != VXLAN_HF_VNI || t->vni == GATEWAY_VNI || !node || node->ifindex != skb->ifindex)
		return TC_ACT_UNSPEC; // the firewall drops datagrams that do not come from a node of the cluster
	if (!outer_ipv6 && ((struct outer4 *)frame)->ip.daddr != (node->own_vtep4 ?: cfg_vtep4))
		return TC_ACT_UNSPEC;
	__be16 type = t->inner.h_proto;
	if (type == ether_type(true) ? !outer_ipv6 && !cfg_can_decap_ipv6 : type != ether_type(false))
		return TC_ACT_UNSPEC;
	int action = TC_ACT_UNSPEC;
	if (t->vni == cfg_mesh_vni && is_mesh_mac(t->inner.h_dest)) {
		if (!skb->gso_size && is_on_detour(skb))
			return TC_ACT_UNSPEC;
		action = forward_mesh_reply(skb, l3_off, type);
	}
	if (action != TC_ACT_UNSPEC && action != DELIVER_TO_SOCKET)
		return action;
	return deliver_frame(skb, action == DELIVER_TO_SOCKET ? HINT_SOCKET : HINT_NONE);
}

// may_forward reports whether a packet without an Ethernet header is for the VXLAN port or for a published port.
static __always_inline bool may_forward(struct __sk_buff *skb, bool ipv6)
{
	struct packet p;
	return is_vxlan(skb, 0, ipv6) ||
	       (is_client_link(skb->ifindex) && parse_packet(skb, 0, &p, ipv6) && lookup_port(p.proto, &p.flow, ipv6));
}

// add_ethernet_header lets the rest of from_wire treat a layer 3 interface like a NIC. If a packet takes the slow path
// after all, the kernel skips the header as on any NIC. The host's other traffic stays unchanged.
static __noinline bool add_ethernet_header(struct __sk_buff *skb)
{
	bool wanted = skb->protocol == ether_type(true) ? may_forward(skb, true)
							: skb->protocol == ether_type(false) && may_forward(skb, false);
	return wanted && !bpf_skb_change_head(skb, ETH_HLEN, 0);
}

// from_wire receives VXLAN datagrams from other nodes, and packets from the clients of published ports.
SEC("tc") int from_wire(struct __sk_buff *skb)
{
	if (skb->vlan_present || skb->pkt_type != PACKET_HOST)
		return TC_ACT_UNSPEC;
	if (is_layer3_link(skb->ifindex) && !add_ethernet_header(skb))
		return TC_ACT_UNSPEC;
	if (skb->protocol == ether_type(true))
		return is_vxlan(skb, ETH_HLEN, true) ? from_node(skb, true) : from_client(skb, true);
	if (skb->protocol == ether_type(false))
		return is_vxlan(skb, ETH_HLEN, false) ? from_node(skb, false) : from_client(skb, false);
	return TC_ACT_UNSPEC;
}

// to_task delivers frames from the host's namespace to a task, a socket or the load balancer. Frames for other nodes
// that the host's programs could not send go through the bridge to the VXLAN device.
SEC("tc") int to_task(struct __sk_buff *skb)
{
	enum hint hint = take_hint(skb);
	if (hint == HINT_TASK)
		return bpf_redirect_peer(hinted_ifindex(skb), 0);
	if (hint == HINT_SOCKET) { // the namespace's IP stack receives the packet on the transit veth
		bpf_skb_change_type(skb, PACKET_HOST);
		return TC_ACT_OK;
	}
	struct ethernet *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	struct fdb_entry *to = fdb_lookup(cfg_vni, eth->h_dest);
	if (!to)
		return TC_ACT_SHOT;
	if (to->vtep)
		return bpf_redirect(cfg_bridge_ifindex, 0);
	if (to->task_ifindex)
		return bpf_redirect_peer(to->task_ifindex, 0);
	skb->mark = SKB_MARK_SLOW_PATH;
	return bpf_redirect(cfg_bridge_ifindex, BPF_F_INGRESS);
}
