//go:build ignore

// The programs that carry frames between tasks past the bridge and the VXLAN device. A frame that is in any way unusual
// takes the way over these: so all checks that they have apply, and nothing depends on a program being attached.
//
//	task ── veth ── [from_task] ── shortcut ── [to_wire] ── network card           a task sends to another host
//	network card ── [from_wire] ── shortcut ── [to_task] ── veth ── task           and receives
//	task ── veth ── [from_task] ── veth ── task                                    both are on this host
//
// from_task and to_task are attached in the network's namespace, to_wire and from_wire in the host's. The shortcut is a
// veth pair between the two. Addresses and ports are in network byte order.
//
// from_tunnel is at the VXLAN device of the routing mesh's network. A program cannot take a tunnel's headers off several
// packets in one (GSO) so that a network card sends them on correctly, hence the kernel does it for answers to clients.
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

#define CONGESTED 3 // of the two bits of explicit congestion notification
#define NEXT (-1) // the kernel goes on with the frame
#define DROP 2

#ifndef BPF_F_ADJ_ROOM_DECAP_L3_IPV6 // Linux 6.3
#define BPF_F_ADJ_ROOM_DECAP_L3_IPV6 (1 << 8)
#endif

// Settings of the network whose namespace the program is in, or of the host.
volatile const __u32 vni;      // as in the VXLAN header, the last byte 0
volatile const __u32 shortcut; // index of this end of the shortcut
volatile const __u32 bridge;   // index
volatile const __u32 self;     // the host's own VTEP
volatile const __u16 port;     // UDP port of VXLAN
volatile const __u32 mtu;      // of the network, in bytes, in the host's byte order
volatile const bool unwraps_ip6; // the kernel can take headers of IPv4 off IPv6

// Settings of the routing mesh, for the host's programs.
volatile const __u32 mesh_vni;       // 0 if the kernel carries all of it
volatile const __s32 mesh_namespace; // id of the ingress network's namespace, where the balancer is
volatile const __u8 mesh_mac[6];     // of the balancer
volatile const __u32 mesh_links[4];  // indexes of the host's links by which the clients come
// For how long the host remembers a silent connection, and one that both ends have closed, in ms.
volatile const __u32 idle_tcp, idle_udp, closed_tcp;

// endpoint is a hardware address of a network.
struct endpoint {
	__u32 vni;
	__u8 mac[6];
	__u16 pad;
};

// destination is where frames for an endpoint go: to the VTEP, or on this host by the shortcut to the network's
// namespace and there to the task's port. Both are indexes of links. The balancer of the routing mesh has no port.
struct destination {
	__u32 vtep;
	__u32 shortcut;
	__u32 port;
};

// taskport is a task's port in the namespace of a network.
struct taskport {
	__u32 vni;
	__u32 index;
};

// source has the addresses with which the task may send.
struct source {
	__u32 ip4;
	__u32 ip6[4];
	__u8 mac[6];
	__u16 pad;
};

// clang describes only those structures in the object that a variable leads to.
const struct endpoint *described_endpoint __attribute__((unused));
const struct destination *described_destination __attribute__((unused));
const struct taskport *described_taskport __attribute__((unused));
const struct source *described_source __attribute__((unused));

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 262144);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct endpoint);
	__type(value, struct destination);
} ways SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct taskport);
	__type(value, struct source);
} sources SEC(".maps");

// host is another node: the host's link that led to it when the tables were written, and when the kernel last sent it a
// frame by itself, in ns.
struct host {
	__u32 link;
	__u32 pad;
	__u64 sent;
};

const struct host *described_host __attribute__((unused));

// hosts has the cluster's other nodes by VTEP.
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, __u32);
	__type(value, struct host);
} hosts SEC(".maps");

// published is a port of the routing mesh whose open connections no rule of the host's packet filter could match. If client
// is set, it is a port of clients for which that is not so.
struct published {
	__u16 port;
	__u8 proto;
	__u8 client;
};

enum { FOR_ALL = 1, BY_CLIENT = 2 }; // who may use a published port past the packet filter

const struct published *described_published __attribute__((unused));

struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, 65536);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__type(key, struct published);
	__type(value, __u8);
} ports SEC(".maps");

#define HEADERS (ETH_HLEN + sizeof(struct iphdr) + sizeof(struct udphdr)) // without options

// outer is what a frame gets in front. Its last part is the frame's own Ethernet header.
struct outer {
	struct ethhdr eth;
	struct iphdr ip;
	struct udphdr udp;
	__be32 flags, vni;
	struct ethhdr inner;
} __attribute__((packed));

#define ROOM (sizeof(struct outer) - ETH_HLEN)
#define HAS_VNI bpf_htonl(0x08000000) // RFC 7348, section 5

static __always_inline struct destination *find(__u32 of, const __u8 *mac)
{
	struct endpoint key = {.vni = of};
	__builtin_memcpy(key.mac, mac, ETH_ALEN);
	return bpf_map_lookup_elem(&ways, &key);
}

static __always_inline bool same_mac(const void *a, const void *b)
{
	const __u16 *x = a, *y = b;
	return x[0] == y[0] && x[1] == y[1] && x[2] == y[2];
}

// honest reports whether the task sends with its own addresses. Other frames are the bridge's, which filters them. So is
// IPv6 other than TCP and UDP, since neighbour discovery says in the packet whose address it is about.
static __always_inline bool honest(struct __sk_buff *skb, const struct ethhdr *eth, void *end)
{
	struct taskport key = {vni, skb->ifindex};
	struct source *own = bpf_map_lookup_elem(&sources, &key);
	if (!own || !same_mac(eth->h_source, own->mac))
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

static __always_inline __u16 checksum(const void *ip)
{
	const __u16 *word = ip;
	__u32 sum = 0;
#pragma unroll
	for (int i = 0; i < 10; i++)
		sum += word[i];
	sum = (sum & 0xffff) + (sum >> 16);
	return ~(sum + (sum >> 16));
}

// fits reports whether the frame, or each one that the kernel will cut it into, is as small as the network allows. A task
// may have changed its own MTU. The VXLAN device has larger frames fragmented.
static __always_inline bool fits(struct __sk_buff *skb)
{
	const __u32 headers = sizeof(struct iphdr) + 20; // IP and TCP without options
	return skb->gso_size ? skb->gso_size + headers <= mtu : skb->len <= mtu + ETH_HLEN;
}

// congestion returns the bits of explicit congestion notification for the outer header (RFC 6040, section 4.1,
// compatibility mode).
static __always_inline __u8 congestion(const struct ethhdr *eth, void *end)
{
	const __u8 *ip = (void *)(eth + 1);
	if ((void *)(ip + 2) > end)
		return 0;
	__u8 bits = eth->h_proto == bpf_htons(ETH_P_IP) ? ip[1] & 3 : ip[1] >> 4 & 3;
	return bits == CONGESTED ? 2 : bits;
}

// wrap puts VXLAN headers in front of the frame. The Ethernet addresses are left for redirect_neigh. It returns false, and
// changes nothing, if the kernel cannot add headers to such a frame, for example because it has a tunnel's already.
static __always_inline bool wrap(struct __sk_buff *skb, struct ethhdr inner, __u32 vtep, __u32 of, __u8 tos)
{
	__u32 hash = bpf_get_hash_recalc(skb), length = skb->len - ETH_HLEN + ROOM;
	if (bpf_skb_adjust_room(skb, ROOM, BPF_ADJ_ROOM_MAC,
				BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
					BPF_F_ADJ_ROOM_ENCAP_L2_ETH | BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN)))
		return false;
	struct outer *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return false;
	__builtin_memset(h, 0, sizeof(*h));
	h->eth.h_proto = bpf_htons(ETH_P_IP);
	h->ip.version = 4;
	h->ip.ihl = 5;
	h->ip.tos = tos;
	h->ip.tot_len = bpf_htons(length);
	h->ip.id = bpf_get_prandom_u32();
	h->ip.ttl = 64;
	h->ip.protocol = IPPROTO_UDP;
	h->ip.saddr = self;
	h->ip.daddr = vtep;
	h->ip.check = checksum((void *)h + ETH_HLEN);
	h->udp.source = bpf_htons(0xc000 | (hash & 0x3fff)); // a flow keeps its way through the network (RFC 7348)
	h->udp.dest = port;
	h->udp.len = bpf_htons(length - sizeof(struct iphdr));
	h->flags = HAS_VNI;
	h->vni = of;
	h->inner = inner;
	return true;
}

SEC("tc") int from_task(struct __sk_buff *skb)
{
	void *end = (void *)(long)skb->data_end;
	struct ethhdr *eth = (void *)(long)skb->data;
	// A VLAN tag is not in the frame any more, but beside it.
	if ((void *)(eth + 1) > end || skb->vlan_present || !honest(skb, eth, end))
		return NEXT;
	struct destination *to = find(vni, eth->h_dest);
	if (!to)
		return NEXT;
	if (!to->vtep) {
		if (!to->port)
			return bpf_redirect_peer(shortcut, 0);
		bpf_skb_change_type(skb, PACKET_HOST);
		return bpf_redirect_peer(to->port, 0);
	}
	__u32 vtep = to->vtep;
	if (!bpf_map_lookup_elem(&hosts, &vtep) || !fits(skb))
		return NEXT;
	return wrap(skb, *eth, vtep, vni, congestion(eth, end)) ? bpf_redirect_peer(shortcut, 0) : NEXT;
}

#define SECOND 1000000000ULL

// route sends a frame with VXLAN headers by the host's present route. Once a second it has the kernel address the frame,
// which keeps the kernel's neighbour entry true; otherwise it only reads that entry.
static __always_inline int route(struct __sk_buff *skb, __u32 vtep, struct host *to)
{
	struct bpf_fib_lookup by = {.family = 2 /* AF_INET */, .l4_protocol = IPPROTO_UDP, .ifindex = skb->ifindex,
				    .ipv4_src = self, .ipv4_dst = vtep};
	long found = bpf_fib_lookup(skb, &by, sizeof(by), 0);
	__u64 now = bpf_ktime_get_coarse_ns();
	if (found == BPF_FIB_LKUP_RET_SUCCESS && now - to->sent < SECOND) {
		struct ethhdr *eth = (void *)(long)skb->data;
		if ((void *)(eth + 1) > (void *)(long)skb->data_end)
			return DROP;
		__builtin_memcpy(eth->h_dest, by.dmac, ETH_ALEN);
		__builtin_memcpy(eth->h_source, by.smac, ETH_ALEN);
		return bpf_redirect(by.ifindex, 0);
	}
	to->sent = now;
	if (found == BPF_FIB_LKUP_RET_SUCCESS || found == BPF_FIB_LKUP_RET_NO_NEIGH)
		return bpf_redirect_neigh(by.ifindex, 0, 0, 0);
	return bpf_redirect_neigh(to->link, 0, 0, 0); // the host does not forward what arrives from the shortcut
}

// headers returns the frame if its first bytes can be read. A network card may have left them in pages.
static __always_inline void *headers(struct __sk_buff *skb, __u32 length)
{
	if ((void *)(long)skb->data + length > (void *)(long)skb->data_end && bpf_skb_pull_data(skb, length))
		return 0;
	void *data = (void *)(long)skb->data;
	return data + length > (void *)(long)skb->data_end ? 0 : data;
}

#include "mesh.h"

// to_wire sends what comes by the shortcut: frames with VXLAN headers, and answers to clients of published ports.
SEC("tc") int to_wire(struct __sk_buff *skb)
{
	struct outer *h = (void *)(long)skb->data;
	void *end = (void *)(long)skb->data_end;
	if ((void *)(&h->eth + 1) <= end && is_mesh(h->eth.h_dest)) {
		int sent = answer(skb, ETH_HLEN);
		return sent == NEXT ? bpf_redirect(skb->ifindex, 0) : sent; // back, for the balancer
	}
	if ((void *)(h + 1) > end || h->eth.h_proto != bpf_htons(ETH_P_IP) || h->ip.saddr != self ||
	    h->ip.protocol != IPPROTO_UDP || h->udp.dest != port)
		return DROP; // what the kernel itself sends on a new link
	__u32 vtep = h->ip.daddr;
	struct host *to = bpf_map_lookup_elem(&hosts, &vtep);
	return to ? route(skb, vtep, to) : DROP;
}

// is_datagrams reports whether the frame behind the VXLAN headers has several datagrams of UDP in one (GSO). Only the
// kernel can take the headers off these: after bpf_skb_adjust_room they still count as a tunnel's, and are lost when the
// kernel cuts them into datagrams. For several segments of TCP, that only matters to network cards.
static __always_inline bool is_datagrams(struct __sk_buff *skb, bool six)
{
	if (!skb->gso_size)
		return false;
	__u8 *ip = headers(skb, sizeof(struct outer) + sizeof(struct iphdr));
	if (!ip)
		return true;
	ip += sizeof(struct outer);
	return ip[six ? offsetof(struct ipv6hdr, nexthdr) : offsetof(struct iphdr, protocol)] == IPPROTO_UDP;
}

SEC("tc") int from_wire(struct __sk_buff *skb)
{
	if (skb->protocol != bpf_htons(ETH_P_IP) || skb->vlan_present || skb->pkt_type != PACKET_HOST)
		return NEXT;
	struct outer *h = headers(skb, HEADERS);
	if (!h)
		return NEXT;
	if (leads_to_clients(skb->ifindex) && (h->ip.protocol != IPPROTO_UDP || h->udp.dest != port) && is_published(h))
		return enter(skb);
	if (h->ip.protocol != IPPROTO_UDP || h->ip.ihl != 5 || h->udp.dest != port || h->ip.daddr != self || h->udp.check ||
	    h->ip.frag_off & bpf_htons(0x3fff) || (h->ip.tos & CONGESTED) == CONGESTED)
		return NEXT;
	h = headers(skb, sizeof(*h));
	if (!h)
		return NEXT;
	__u32 vtep = h->ip.saddr;
	struct host *sender = bpf_map_lookup_elem(&hosts, &vtep);
	if (h->flags != HAS_VNI || !sender || sender->link != skb->ifindex)
		return NEXT; // the firewall drops what does not come from a node of the cluster
	struct ethhdr inner = h->inner;
	__u64 decap = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET;
	if (unwraps_ip6 && inner.h_proto == bpf_htons(ETH_P_IPV6))
		decap |= BPF_F_ADJ_ROOM_DECAP_L3_IPV6;
	else if (inner.h_proto != bpf_htons(ETH_P_IP))
		return NEXT;
	struct destination *to = find(h->vni, inner.h_dest);
	if (!to || to->vtep || is_datagrams(skb, inner.h_proto == bpf_htons(ETH_P_IPV6)))
		return NEXT;
	__u32 by = to->shortcut;
	if (!to->port) {
		if (skb->gso_size)
			return NEXT; // to from_tunnel
		int sent = answer(skb, sizeof(*h));
		if (sent != NEXT)
			return sent;
	}
	if (bpf_skb_adjust_room(skb, -(__s32)ROOM, BPF_ADJ_ROOM_MAC, decap))
		return NEXT;
	if (bpf_skb_store_bytes(skb, 0, &inner, sizeof(inner), 0))
		return DROP;
	bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC); // of two checksums that the network card has verified, the outer is gone
	return bpf_redirect_peer(by, 0);
}

SEC("tc") int from_tunnel(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end || !skb->gso_size || eth->h_proto != bpf_htons(ETH_P_IP))
		return NEXT;
	struct destination *to = find(vni, eth->h_dest);
	return to && !to->vtep && !to->port ? bpf_redirect_peer(shortcut, 0) : NEXT;
}

SEC("tc") int to_task(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	struct destination *to = find(vni, eth->h_dest);
	if (!to || to->vtep)
		return DROP;
	return to->port ? bpf_redirect_peer(to->port, 0) : bpf_redirect(bridge, BPF_F_INGRESS);
}
