// VXLAN headers (RFC 7348): how the programs add and remove them, on an IPv4 or an IPv6 underlay.

#ifndef FASTPATH_TUNNEL_H
#define FASTPATH_TUNNEL_H

#define DECAP_L3_IPV6 (1 << 8) // flags of bpf_skb_adjust_room: Linux 6.3
#define DECAP_L4_UDP (1 << 10) // Linux 7.1

#define CONGESTED 3 // of the two bits of explicit congestion notification
#define HAS_VNI bpf_htonl(0x08000000)
#define OUTER_TTL 64

// tunnel follows the outer IP header. Its last part is the frame's own Ethernet header.
struct tunnel {
	struct udphdr udp;
	__be32 flags, vni;
	struct ethhdr inner;
} __attribute__((packed, aligned(2)));

// outer4 and outer6 are everything that precedes the inner IP header.
struct outer4 {
	struct ethhdr eth;
	struct iphdr ip;
	struct tunnel tunnel;
} __attribute__((packed, aligned(2)));

struct outer6 {
	struct ethhdr eth;
	struct ipv6hdr ip;
	struct tunnel tunnel;
} __attribute__((packed, aligned(2)));

// overhead returns how many bytes VXLAN adds to a frame.
static __always_inline __u32 overhead(bool six) { return ip_size(six) + sizeof(struct tunnel); }

// congestion returns the bits of explicit congestion notification for the outer header (RFC 6040, section 4.1,
// compatibility mode).
static __always_inline __u8 congestion(struct __sk_buff *skb)
{
	const __u8 *ip = (void *)(long)skb->data + ETH_HLEN;
	if ((void *)(ip + 2) > (void *)(long)skb->data_end)
		return 0;
	__u8 bits = skb->protocol == bpf_htons(ETH_P_IP) ? ip[1] & 3 : ip[1] >> 4 & 3;
	return bits == CONGESTED ? 2 : bits;
}

// flow_number returns the part of the outer source port that depends on the flow. Routers and NICs spread traffic by
// that port, and keep the packets of a flow in order.
static __always_inline __u32 flow_number(struct __sk_buff *skb) { return bpf_get_hash_recalc(skb) & 0x3fff; }

#define FIRST_DYNAMIC_PORT 0xc000
#define FIRST_LOCAL_PORT 32768 // the default of net.ipv4.ip_local_port_range
#define LOCAL_PORTS 28231

// keep_source_port makes the VXLAN device send a packet from the port FIRST_LOCAL_PORT + flow. The device scales the
// packet's hash to the local port range (udp_flow_src_port). This hash gives the same port whether or not the kernel
// counts the last port of that range.
static __always_inline void keep_source_port(struct __sk_buff *skb, __u32 flow)
{
	__u32 scaled = flow * (0xffffffff / LOCAL_PORTS + 1) + 1;
	bpf_set_hash(skb, scaled ^ scaled << 16);
}

// make_room inserts space for the outer headers behind the Ethernet header.
static __always_inline bool make_room(struct __sk_buff *skb, bool six)
{
	__u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_ENCAP_L2_ETH |
		      BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN) | (six ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV4);
	return !bpf_skb_adjust_room(skb, overhead(six), BPF_ADJ_ROOM_MAC, flags);
}

// write_tunnel fills in the headers of UDP and VXLAN, without a checksum. length counts from the UDP header on.
static __always_inline void write_tunnel(struct tunnel *t, __be16 from, __u32 length, __u32 of,
					 const struct ethhdr *inner)
{
	t->udp.source = from;
	t->udp.dest = port;
	t->udp.len = bpf_htons(length);
	t->udp.check = 0;
	t->flags = HAS_VNI;
	t->vni = of;
	t->inner = *inner;
}

static __always_inline bool wrap4(struct __sk_buff *skb, const struct ethhdr *inner, __u32 vtep, __u32 of)
{
	__u32 length = skb->len - ETH_HLEN + sizeof(struct tunnel);
	__be16 from = bpf_htons(FIRST_DYNAMIC_PORT + flow_number(skb));
	__u8 tos = congestion(skb);
	if (!make_room(skb, false))
		return false;
	__u16 id = bpf_get_prandom_u32();
	struct outer4 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return false;
	__builtin_memset(h, 0, offsetof(struct outer4, tunnel));
	h->eth.h_proto = ether_type(false);
	h->ip.version = 4;
	h->ip.ihl = 5;
	h->ip.tos = tos;
	h->ip.tot_len = bpf_htons(length + sizeof(struct iphdr));
	h->ip.id = id;
	h->ip.ttl = OUTER_TTL;
	h->ip.protocol = IPPROTO_UDP;
	h->ip.saddr = self;
	h->ip.daddr = vtep;
	h->ip.check = checksum((void *)h + ETH_HLEN);
	write_tunnel(&h->tunnel, from, length, of, inner);
	return true;
}

// sum_packet returns the sum of all words of the frame's IP packet, or 0 if the headers do not tell it. The checksum of
// TCP or UDP makes the segment sum up to the complement of its pseudo-header, even if the NIC has yet to fill that
// checksum in (local checksum offload). The addresses occur in both the IP header and the pseudo-header, and cancel
// out.
static __always_inline __u32 sum_packet(struct __sk_buff *skb, bool six)
{
	__u32 l4 = ETH_HLEN + ip_size(six), length = skb->len - l4, sum;
	void *frame = headers(skb, l4 + sizeof(struct udphdr));
	if (!frame)
		return 0;
	__u8 proto;
	if (six) {
		struct ipv6hdr *ip = frame + ETH_HLEN;
		if (bpf_ntohs(ip->payload_len) != length)
			return 0;
		proto = ip->nexthdr;
		sum = sum_words(ip, offsetof(struct ipv6hdr, saddr) / 2);
	} else {
		struct iphdr *ip = frame + ETH_HLEN;
		if (ip->ihl != 5 || ip->frag_off & bpf_htons(0x3fff) || bpf_ntohs(ip->tot_len) != length + sizeof(*ip))
			return 0;
		proto = ip->protocol;
		sum = sum_words(ip, offsetof(struct iphdr, saddr) / 2);
	}
	struct udphdr *udp = frame + l4;
	if (proto == IPPROTO_UDP ? !udp->check || bpf_ntohs(udp->len) != length : proto != IPPROTO_TCP)
		return 0;
	return sum + (__u16)~bpf_htons(length) + (__u16)~bpf_htons(proto);
}

// wrap6 always sets the outer UDP checksum, because a VXLAN device on IPv6 drops datagrams without one. eBPF cannot
// have the kernel compute that checksum for each segment of a GSO packet, so wrap6 rejects GSO packets.
static __always_inline bool wrap6(struct __sk_buff *skb, const struct ethhdr *inner, __u32 vtep, __u32 of)
{
	__u32 flow = flow_number(skb), length = skb->len - ETH_HLEN + sizeof(struct tunnel), sum = 0;
	if (!skb->gso_size)
		sum = inner->h_proto == ether_type(true) ? sum_packet(skb, true) : sum_packet(skb, false);
	struct address *dest = bpf_map_lookup_elem(&vteps6, &vtep);
	__u8 ecn = congestion(skb);
	if (!sum || !dest || !make_room(skb, true)) {
		keep_source_port(skb, flow);
		return false;
	}
	struct outer6 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return false;
	__builtin_memset(h, 0, offsetof(struct outer6, ip.saddr));
	h->eth.h_proto = ether_type(true);
	h->ip.version = 6;
	h->ip.flow_lbl[0] = ecn << 4;
	h->ip.payload_len = bpf_htons(length);
	h->ip.nexthdr = IPPROTO_UDP;
	h->ip.hop_limit = OUTER_TTL;
	struct address *addresses = (void *)h + offsetof(struct outer6, ip.saddr);
	addresses[0] = own_vtep6();
	addresses[1] = *dest;
	write_tunnel(&h->tunnel, bpf_htons(FIRST_LOCAL_PORT + flow), length, of, inner);
	sum += sum_words(addresses, (2 * sizeof(*dest) + sizeof(struct tunnel)) / 2);
	sum += bpf_htons(length) + bpf_htons(IPPROTO_UDP); // the rest of the pseudo-header
	h->tunnel.udp.check = complement(sum) ?: 0xffff;
	return true;
}

// wrap puts VXLAN headers in front of the frame, which gets the header inner. The outer Ethernet addresses are left for
// send_by. It returns false, and leaves the frame as it is, if only the VXLAN device can send it, for example because
// it has a tunnel's headers already.
static __always_inline bool wrap(struct __sk_buff *skb, const struct ethhdr *inner, __u32 vtep, __u32 of)
{
	return underlay6 ? wrap6(skb, inner, vtep, of) : wrap4(skb, inner, vtep, of);
}

// unwrap takes the VXLAN headers off, and leaves the outer Ethernet header. six is the family of the inner packet.
// Several packets in one (GSO) go on counting as a tunnel's unless the kernel is told, which is what whole does.
// Without it datagrams are lost when the kernel cuts them apart, and segments of TCP when a network card does. unwrap
// returns false, and changes nothing, if the kernel is too old.
static __always_inline bool unwrap(struct __sk_buff *skb, bool whole, bool six)
{
	bool outer6 = underlay6;
	__u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET | (six && !outer6 ? DECAP_L3_IPV6 : 0);
	if (whole && skb->gso_size)
		flags |= DECAP_L4_UDP;
	if (bpf_skb_adjust_room(skb, -(__s32)overhead(outer6 && six), BPF_ADJ_ROOM_MAC, flags))
		return false;
	// This removes the remaining 20 bytes, and works before Linux 6.3. It allocates nothing after the call above.
	if (outer6 && !six && bpf_skb_change_proto(skb, ether_type(false), 0))
		return false;
	bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC); // of two checksums that the network card has verified, the outer is gone
	return true;
}

#endif
