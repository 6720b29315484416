// Next hops: by which link, and to which neighbour, the host sends to an address. Each processor keeps what the host's routes
// said for a second.

#ifndef FASTPATH_HOPS_H
#define FASTPATH_HOPS_H

#define SECOND 1000000000ULL

enum { AF_INET = 2, AF_INET6 = 10 };

struct hop {
	struct address source, dest;
	__u64 until;                // in ns since the machine's start
	struct bpf_redir_neigh via; // the neighbour, which may have an address of the other family
	__u32 link;                 // 0 if there is no route
	__u16 size;                 // of the packets that find_hop was asked for
	__u16 mtu;                  // of the route, at most size
	__u8 macs[2 * ETH_ALEN];    // as in a frame's header
	__u8 proto;
	bool used; // the kernel has addressed a frame since the route was looked up
};

#define HOP_BITS 9

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1 << HOP_BITS);
	__type(key, __u32);
	__type(value, struct hop);
} hops SEC(".maps");

// spread returns a hash of an address whose upper bits are the best. mesh.go has the same.
static __always_inline __u32 spread(const struct address *a)
{
	__u32 h = 0;
#pragma unroll
	for (int i = 0; i < 4; i++)
		h = (h ^ h >> 15 ^ bpf_ntohl(a->ip[i])) * 0x9e3779b1; // 2^32 divided by the golden ratio
	return h;
}

// ask_routes looks the hop's destination up for packets of hop->mtu bytes. The kernel answers in by.
static __always_inline long ask_routes(struct __sk_buff *skb, const struct hop *hop, struct bpf_fib_lookup *by, bool six)
{
	*by = (struct bpf_fib_lookup){.family = six ? AF_INET6 : AF_INET, .l4_protocol = hop->proto, .tot_len = hop->mtu,
				      .ifindex = skb->ifindex};
	if (six) {
		*(struct address *)by->ipv6_src = hop->source;
		*(struct address *)by->ipv6_dst = hop->dest;
	} else {
		by->ipv4_src = hop->source.ip[3];
		by->ipv4_dst = hop->dest.ip[3];
	}
	return bpf_fib_lookup(skb, by, sizeof(*by), 0);
}

// find_hop returns the next hop for packets of at most size bytes, null if there is no route. It is valid until the next
// call.
static __always_inline struct hop *find_hop(struct __sk_buff *skb, const struct address *source, const struct address *dest,
					    __u8 proto, __u16 size, bool six)
{
	__u32 place = (spread(dest) >> (32 - HOP_BITS) ^ proto ^ size) % (1 << HOP_BITS);
	struct hop *hop = bpf_map_lookup_elem(&hops, &place);
	if (!hop)
		return 0;
	__u64 now = bpf_ktime_get_coarse_ns();
	if (now < hop->until && hop->proto == proto && hop->size == size && same_address(&hop->dest, dest) &&
	    same_address(&hop->source, source))
		return hop;
	hop->source = *source;
	hop->dest = *dest;
	hop->proto = proto;
	hop->size = hop->mtu = size;
	hop->until = 0;
	hop->used = false;
	struct bpf_fib_lookup by;
	long found = ask_routes(skb, hop, &by, six);
	if (found == BPF_FIB_LKUP_RET_FRAG_NEEDED) {
		hop->mtu = by.mtu_result;
		found = ask_routes(skb, hop, &by, six);
	}
	if (found != BPF_FIB_LKUP_RET_SUCCESS && found != BPF_FIB_LKUP_RET_NO_NEIGH)
		return 0;
	hop->link = by.ifindex;
	hop->via.nh_family = by.family;
	__builtin_memcpy(hop->via.ipv6_nh, by.ipv6_dst, sizeof(hop->via.ipv6_nh));
	__builtin_memcpy(hop->macs, by.dmac, ETH_ALEN);
	__builtin_memcpy(hop->macs + ETH_ALEN, by.smac, ETH_ALEN);
	if (found == BPF_FIB_LKUP_RET_SUCCESS)
		hop->until = now + SECOND;
	return hop;
}

// send_by sends a frame to its next hop. The kernel addresses the first one of each second, which keeps its neighbour entry
// true.
static __always_inline int send_by(struct __sk_buff *skb, struct hop *hop, bool six)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	eth->h_proto = ether_type(six);
	if (hop->used) {
		__builtin_memcpy(eth, hop->macs, sizeof(hop->macs));
		return bpf_redirect(hop->link, 0);
	}
	hop->used = true;
	return bpf_redirect_neigh(hop->link, &hop->via, sizeof(hop->via), 0);
}

#define SMALLEST_MTU 68 // RFC 791
#define LARGEST_MTU 0xffff

// send_to_node4 and send_to_node6 send a frame with VXLAN headers by the host's present route. link is the node's entry
// in hosts. shoald has checked that frames fit there.
static __always_inline int send_to_node4(struct __sk_buff *skb, __u32 vtep, __u32 link)
{
	struct address source = mapped(self), dest = mapped(vtep);
	struct hop *hop = find_hop(skb, &source, &dest, IPPROTO_UDP, SMALLEST_MTU, false);
	if (hop)
		return send_by(skb, hop, false);
	return bpf_redirect_neigh(link, 0, 0, 0); // the host does not forward what arrives from the shortcut
}

// Routers do not fragment IPv6. If one has reported a path MTU that the frame exceeds, send_to_node6 removes the VXLAN
// headers again and returns NEXT. The VXLAN device then tells the sender.
static __always_inline int send_to_node6(struct __sk_buff *skb, __u32 link)
{
	struct outer6 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return DROP;
	const struct address *addresses = (void *)h + offsetof(struct outer6, ip.saddr);
	struct hop *hop = find_hop(skb, &addresses[0], &addresses[1], IPPROTO_UDP, LARGEST_MTU, true);
	if (!hop)
		return bpf_redirect_neigh(link, 0, 0, 0);
	if (skb->len - ETH_HLEN <= hop->mtu)
		return send_by(skb, hop, true);
	struct ethhdr inner = h->tunnel.inner;
	if (!unwrap(skb, false, inner.h_proto == ether_type(true)) || bpf_skb_store_bytes(skb, 0, &inner, sizeof(inner), 0))
		return DROP;
	return NEXT;
}

#endif
