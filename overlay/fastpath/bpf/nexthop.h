// Routing and transmission in the host's namespace. Each CPU caches the result of a FIB lookup for one second.

#define NSEC_PER_SEC 1000000000ULL

enum { AF_INET = 2, AF_INET6 = 10 };

struct next_hop {
	struct address source, dest;
	__u64 expires_ns;           // since boot
	struct bpf_redir_neigh via; // the neighbor, whose address may be of the other family
	__u32 ifindex;              // 0 if there is no route
	__u16 size;                 // the packet size that was passed to lookup_next_hop
	__u16 mtu;                  // of the route, at most size
	__u8 macs[2 * ETH_ALEN];    // destination and source, as in an Ethernet header
	__u8 proto;
	bool neigh_used; // a frame has gone through the neighbor subsystem since the FIB lookup
};

#define HOP_CACHE_BITS 9

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << HOP_CACHE_BITS);
	__type(key, __u32);
	__type(value, struct next_hop);
} hops SEC(".maps");

// fib_lookup looks up the route to hop->dest for packets of hop->mtu bytes, and stores the result in fib.
static __always_inline long fib_lookup(struct __sk_buff *skb, const struct next_hop *hop, struct bpf_fib_lookup *fib,
				       bool ipv6)
{
	*fib = (struct bpf_fib_lookup){.family = ipv6 ? AF_INET6 : AF_INET, .l4_protocol = hop->proto,
				       .tot_len = hop->mtu, .ifindex = skb->ifindex};
	if (ipv6) {
		*(struct address *)fib->ipv6_src = hop->source;
		*(struct address *)fib->ipv6_dst = hop->dest;
	} else {
		fib->ipv4_src = hop->source.ip[3];
		fib->ipv4_dst = hop->dest.ip[3];
	}
	return bpf_fib_lookup(skb, fib, sizeof(*fib), 0);
}

// hop_entry returns the cache entry for a route. valid is set if it contains a current result for that route.
static __always_inline struct next_hop *hop_entry(const struct address *source, const struct address *dest, __u8 proto,
						  __u16 size, bool *valid)
{
	__u32 index = (addr_hash(dest) >> (32 - HOP_CACHE_BITS) ^ proto ^ size) % (1 << HOP_CACHE_BITS);
	struct next_hop *hop = bpf_map_lookup_elem(&hops, &index);
	*valid = hop && bpf_ktime_get_coarse_ns() < hop->expires_ns && hop->proto == proto && hop->size == size &&
		 same_address(&hop->dest, dest) && same_address(&hop->source, source);
	return hop;
}

// lookup_next_hop returns the next hop for packets of at most size bytes, or NULL if there is no route. The result is
// valid until the next call.
static __always_inline struct next_hop *lookup_next_hop(struct __sk_buff *skb, const struct address *source,
							const struct address *dest, __u8 proto, __u16 size, bool ipv6)
{
	bool valid;
	struct next_hop *hop = hop_entry(source, dest, proto, size, &valid);
	if (!hop || valid)
		return hop;
	hop->source = *source;
	hop->dest = *dest;
	hop->proto = proto;
	hop->size = hop->mtu = size;
	hop->expires_ns = 0;
	hop->neigh_used = false;
	struct bpf_fib_lookup fib;
	long result = fib_lookup(skb, hop, &fib, ipv6);
	if (result == BPF_FIB_LKUP_RET_FRAG_NEEDED) {
		hop->mtu = fib.mtu_result;
		result = fib_lookup(skb, hop, &fib, ipv6);
	}
	if (result != BPF_FIB_LKUP_RET_SUCCESS && result != BPF_FIB_LKUP_RET_NO_NEIGH)
		return NULL;
	hop->ifindex = fib.ifindex;
	hop->via.nh_family = fib.family;
	__builtin_memcpy(hop->via.ipv6_nh, fib.ipv6_dst, sizeof(hop->via.ipv6_nh));
	__builtin_memcpy(hop->macs, fib.dmac, ETH_ALEN);
	__builtin_memcpy(hop->macs + ETH_ALEN, fib.smac, ETH_ALEN);
	if (result == BPF_FIB_LKUP_RET_SUCCESS || is_layer3_link(hop->ifindex))
		hop->expires_ns = bpf_ktime_get_coarse_ns() + NSEC_PER_SEC;
	return hop;
}

// send_to_next_hop transmits a frame. The first frame after each FIB lookup goes through the neighbor subsystem, which
// keeps the neighbor entry up to date. For a layer 3 interface, bpf_redirect removes the Ethernet header.
static __always_inline int send_to_next_hop(struct __sk_buff *skb, struct next_hop *hop, bool ipv6)
{
	struct ethernet *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	eth->h_proto = ether_type(ipv6);
	if (hop->neigh_used || is_layer3_link(hop->ifindex)) {
		__builtin_memcpy(eth, hop->macs, sizeof(hop->macs));
		return bpf_redirect(hop->ifindex, 0);
	}
	hop->neigh_used = true;
	return bpf_redirect_neigh(hop->ifindex, &hop->via, sizeof(hop->via), 0);
}

#define MIN_MTU 68 // RFC 791
#define MAX_MTU 0xffff

// send_to_node4 and send_to_node6 transmit an encapsulated frame on the host's current route. ifindex is the node's
// entry in the map hosts. The caller has checked that the frame fits the MTU of that interface.
static __always_inline int send_to_node4(struct __sk_buff *skb, __u32 vtep, __u32 ifindex)
{
	struct address source = v4_mapped(cfg_vtep4), dest = v4_mapped(vtep);
	struct next_hop *hop = lookup_next_hop(skb, &source, &dest, IPPROTO_UDP, MIN_MTU, false);
	if (hop)
		return send_to_next_hop(skb, hop, false);
	return bpf_redirect_neigh(ifindex, NULL, 0, 0); // the lookup fails if forwarding is off on the transit veth
}

// Routers do not fragment IPv6. If a router has reported a path MTU that the frame exceeds, send_to_node6 decapsulates
// the frame again and returns TC_ACT_UNSPEC. The VXLAN device then reports the MTU to the sender.
static __always_inline int send_to_node6(struct __sk_buff *skb, __u32 ifindex)
{
	struct outer6 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	const struct address *addrs = (void *)h + offsetof(struct outer6, ip.saddr);
	struct next_hop *hop = lookup_next_hop(skb, &addrs[0], &addrs[1], IPPROTO_UDP, MAX_MTU, true);
	if (!hop)
		return bpf_redirect_neigh(ifindex, NULL, 0, 0);
	if (skb->len - ETH_HLEN <= hop->mtu)
		return send_to_next_hop(skb, hop, true);
	struct ethernet inner = h->tunnel.inner;
	if (!vxlan_decap(skb, false, inner.h_proto == ether_type(true)) || !set_ethernet_header(skb, &inner))
		return TC_ACT_SHOT;
	return TC_ACT_UNSPEC;
}

// send_on_layer3 transmits an encapsulated frame without a route lookup. When a VPN loses its routes, the default route
// would send the frame unencrypted.
static __always_inline int send_on_layer3(struct __sk_buff *skb, __u32 vtep)
{
	struct node *node = bpf_map_lookup_elem(&hosts, &vtep);
	struct iphdr *ip = (void *)(long)skb->data + ETH_HLEN;
	if (!node || (void *)(ip + 1) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	if (node->own_vtep4) {
		ip->saddr = node->own_vtep4;
		ip->check = 0;
		ip->check = ip4_csum(ip);
	}
	return bpf_redirect(node->ifindex, 0);
}

// send_to_node transmits an encapsulated frame. It returns TC_ACT_UNSPEC in the same case as send_to_node6.
static __always_inline int send_to_node(struct __sk_buff *skb, __u32 vtep, __u32 ifindex, bool layer3, bool ipv6)
{
	if (layer3)
		return send_on_layer3(skb, vtep);
	return ipv6 ? send_to_node6(skb, ifindex) : send_to_node4(skb, vtep, ifindex);
}
