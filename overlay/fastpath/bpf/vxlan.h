// VXLAN encapsulation and decapsulation (RFC 7348), on an IPv4 or an IPv6 underlay.

// Flags of bpf_skb_adjust_room that older kernel headers lack.
#define DECAP_L3_IPV6 (1 << 8) // Linux 6.3
#define DECAP_L4_UDP (1 << 10) // Linux 7.1

#define ECN_ECT_0 2
#define ECN_CE 3
#define VXLAN_HF_VNI bpf_htonl(0x08000000)
#define OUTER_TTL 64

// tunnel contains the headers between the outer and the inner IP header.
struct tunnel {
	struct udphdr udp;
	__be32 flags, vni;
	struct ethernet inner;
} __attribute__((packed, aligned(2)));

// outer4 and outer6 are everything that precedes the inner IP header.
struct outer4 {
	struct ethernet eth;
	struct iphdr ip;
	struct tunnel tunnel;
} __attribute__((packed, aligned(2)));

struct outer6 {
	struct ethernet eth;
	struct ipv6hdr ip;
	struct tunnel tunnel;
} __attribute__((packed, aligned(2)));

// vxlan_overhead returns how many bytes VXLAN adds to a frame.
static __always_inline __u32 vxlan_overhead(bool ipv6) { return ip_hlen(ipv6) + sizeof(struct tunnel); }

// outer_ecn returns the ECN bits for the outer header (RFC 6040, section 4.1, compatibility mode).
static __always_inline __u8 outer_ecn(struct __sk_buff *skb)
{
	const __u8 *ip = (void *)(long)skb->data + ETH_HLEN;
	if ((void *)(ip + 2) > (void *)(long)skb->data_end)
		return 0;
	__u8 bits = skb->protocol == bpf_htons(ETH_P_IP) ? ip[1] & 3 : ip[1] >> 4 & 3;
	return bits == ECN_CE ? ECN_ECT_0 : bits;
}

// flow_hash returns the part of the outer source port that depends on the flow. Routers and NICs distribute traffic by
// that port, and keep the packets of a flow in order.
static __always_inline __u32 flow_hash(struct __sk_buff *skb) { return bpf_get_hash_recalc(skb) & 0x3fff; }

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

// make_room inserts space for the outer headers after the Ethernet header.
static __always_inline bool make_room(struct __sk_buff *skb, bool ipv6)
{
	__u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_ENCAP_L2_ETH |
		      BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN) |
		      (ipv6 ? BPF_F_ADJ_ROOM_ENCAP_L3_IPV6 : BPF_F_ADJ_ROOM_ENCAP_L3_IPV4);
	return !bpf_skb_adjust_room(skb, vxlan_overhead(ipv6), BPF_ADJ_ROOM_MAC, flags);
}

// write_tunnel writes the UDP header without a checksum, the VXLAN header and the inner Ethernet header.
static __always_inline void write_tunnel(struct tunnel *t, __be16 source_port, __u32 udp_len, __u32 vni,
					 const struct ethernet *inner)
{
	t->udp.source = source_port;
	t->udp.dest = cfg_vxlan_port;
	t->udp.len = bpf_htons(udp_len);
	t->udp.check = 0;
	t->flags = VXLAN_HF_VNI;
	t->vni = vni;
	t->inner = *inner;
}

#define OUTER_IDS 256

// outer_ids contains the next outer IPv4 ID by flow hash, or 0 before the first packet.
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, OUTER_IDS);
	__type(key, __u32);
	__type(value, __u32);
} outer_ids SEC(".maps");

// reserve_ids reserves an outer ID for each segment of a frame, and returns the first ID. The receiver's GRO merges
// datagrams without the DF flag only if their IDs are consecutive. Each counter starts at a random value, because a
// router may fragment the datagrams, and all flows between two nodes share the IDs for reassembly.
static __always_inline __be16 reserve_ids(struct __sk_buff *skb, __u32 flow)
{
	__u32 index = flow % OUTER_IDS, *next = bpf_map_lookup_elem(&outer_ids, &index);
	if (!next)
		return 0;
	__u32 id = *next ?: bpf_get_prandom_u32(), size = skb->gso_size;
	*next = id + (size ? skb->gso_segs ?: skb->len / size + 1 : 1); // a virtual NIC may not count the segments
	return bpf_htons(id);
}

static __always_inline bool vxlan_encap4(struct __sk_buff *skb, const struct ethernet *inner, __u32 vtep, __u32 vni)
{
	__u32 flow = flow_hash(skb), udp_len = skb->len - ETH_HLEN + sizeof(struct tunnel);
	__be16 source_port = bpf_htons(FIRST_DYNAMIC_PORT + flow);
	__be16 id = reserve_ids(skb, flow); // make_room clears the number of segments
	__u8 tos = outer_ecn(skb);
	if (!make_room(skb, false))
		return false;
	struct outer4 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end)
		return false;
	__builtin_memset(h, 0, offsetof(struct outer4, tunnel));
	h->eth.h_proto = ether_type(false);
	h->ip.version = 4;
	h->ip.ihl = 5;
	h->ip.tos = tos;
	h->ip.tot_len = bpf_htons(udp_len + sizeof(struct iphdr));
	h->ip.id = id;
	h->ip.ttl = OUTER_TTL;
	h->ip.protocol = IPPROTO_UDP;
	h->ip.saddr = cfg_vtep4;
	h->ip.daddr = vtep;
	h->ip.check = ip4_csum((void *)h + ETH_HLEN);
	write_tunnel(&h->tunnel, source_port, udp_len, vni, inner);
	return true;
}

// sum_packet returns the sum of all words of the frame's IP packet, or 0 if the headers do not determine it. The TCP or
// UDP checksum makes the segment sum up to the complement of its pseudo-header, even if the NIC has yet to fill that
// checksum in (local checksum offload). The addresses occur in both the IP header and the pseudo-header, and cancel
// out.
static __always_inline __u32 sum_packet(struct __sk_buff *skb, bool ipv6)
{
	__u32 l4_off = ETH_HLEN + ip_hlen(ipv6), length = skb->len - l4_off, sum;
	void *frame = pull_headers(skb, l4_off + sizeof(struct udphdr));
	if (!frame)
		return 0;
	__u8 proto;
	if (ipv6) {
		struct ipv6hdr *ip = frame + ETH_HLEN;
		if (bpf_ntohs(ip->payload_len) != length)
			return 0;
		proto = ip->nexthdr;
		sum = sum_words(ip, offsetof(struct ipv6hdr, saddr) / 2);
	} else {
		struct iphdr *ip = frame + ETH_HLEN;
		if (ip->ihl != 5 || ip->frag_off & IP_FRAGMENT_MASK || bpf_ntohs(ip->tot_len) != length + sizeof(*ip))
			return 0;
		proto = ip->protocol;
		sum = sum_words(ip, offsetof(struct iphdr, saddr) / 2);
	}
	struct udphdr *udp = frame + l4_off;
	if (proto == IPPROTO_UDP ? !udp->check || bpf_ntohs(udp->len) != length : proto != IPPROTO_TCP)
		return 0;
	return sum + (__u16)~bpf_htons(length) + (__u16)~bpf_htons(proto);
}

// vxlan_encap6 always sets the outer UDP checksum, because a VXLAN device on IPv6 drops datagrams without one. eBPF
// cannot make the kernel compute that checksum for each segment of a GSO packet, so vxlan_encap6 rejects GSO packets.
static __always_inline bool vxlan_encap6(struct __sk_buff *skb, const struct ethernet *inner, __u32 vtep, __u32 vni)
{
	__u32 flow = flow_hash(skb), udp_len = skb->len - ETH_HLEN + sizeof(struct tunnel), sum = 0;
	if (!skb->gso_size)
		sum = inner->h_proto == ether_type(true) ? sum_packet(skb, true) : sum_packet(skb, false);
	struct address *dest = bpf_map_lookup_elem(&vteps6, &vtep);
	__u8 ecn = outer_ecn(skb);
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
	h->ip.payload_len = bpf_htons(udp_len);
	h->ip.nexthdr = IPPROTO_UDP;
	h->ip.hop_limit = OUTER_TTL;
	struct address *addrs = (void *)h + offsetof(struct outer6, ip.saddr);
	addrs[0] = own_vtep6();
	addrs[1] = *dest;
	write_tunnel(&h->tunnel, bpf_htons(FIRST_LOCAL_PORT + flow), udp_len, vni, inner);
	sum += sum_words(addrs, (2 * sizeof(*dest) + sizeof(struct tunnel)) / 2);
	sum += bpf_htons(udp_len) + bpf_htons(IPPROTO_UDP); // the rest of the pseudo-header
	h->tunnel.udp.check = csum_fold(sum) ?: 0xffff;
	return true;
}

// vxlan_encap encapsulates the frame, with inner as its inner Ethernet header. send_to_next_hop sets the outer MAC
// addresses later. vxlan_encap returns false and leaves the frame unchanged if only the VXLAN device can send it, for
// example because it is already encapsulated.
static __always_inline bool vxlan_encap(struct __sk_buff *skb, const struct ethernet *inner, __u32 vtep, __u32 vni)
{
	return cfg_underlay6 ? vxlan_encap6(skb, inner, vtep, vni) : vxlan_encap4(skb, inner, vtep, vni);
}

// set_ethernet_header replaces the Ethernet header of a frame whose headers are already readable.
static __always_inline bool set_ethernet_header(struct __sk_buff *skb, const struct ethernet *to)
{
	struct ethernet *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return false;
	*eth = *to;
	return true;
}

// vxlan_decap removes the encapsulation and leaves the outer Ethernet header. ipv6 is the family of the inner packet.
//
// A GSO packet keeps its tunnel GSO type unless clear_gso_tunnel is set. With that type, UDP datagrams are lost when
// the kernel segments the packet, and TCP segments are lost when a NIC segments it. vxlan_decap returns false and
// changes nothing if the kernel is too old to clear the type.
static __always_inline bool vxlan_decap(struct __sk_buff *skb, bool clear_gso_tunnel, bool ipv6)
{
	bool outer_ipv6 = cfg_underlay6;
	__u64 flags =
		BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_NO_CSUM_RESET | (ipv6 && !outer_ipv6 ? DECAP_L3_IPV6 : 0);
	if (clear_gso_tunnel && skb->gso_size)
		flags |= DECAP_L4_UDP;
	if (bpf_skb_adjust_room(skb, -(__s32)vxlan_overhead(outer_ipv6 && ipv6), BPF_ADJ_ROOM_MAC, flags))
		return false;
	// This removes the remaining 20 bytes, and works before Linux 6.3. It allocates nothing after the call above.
	if (outer_ipv6 && !ipv6 && bpf_skb_change_proto(skb, ether_type(false), 0))
		return false;
	bpf_csum_level(skb, BPF_CSUM_LEVEL_DEC); // the outer of the two checksums that the NIC verified is gone
	return true;
}

// Before Linux 7.1, the VXLAN device receives the GSO packets that vxlan_decap rejects. The device queues them until
// the NIC's batch has ended, so later packets of the flow must take the same detour, or they would arrive first.
#define DETOUR_NS 20000000 // two ticks of the slowest coarse clock
#define DETOURS 1024

// detours contains the end of a flow's detour by outer source port, in ns since boot, or 0. Flows may share an element.
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, DETOURS);
	__type(key, __u32);
	__type(value, __u64);
} detours SEC(".maps");

static __always_inline __u64 *detour_of(struct __sk_buff *skb)
{
	struct udphdr *udp = (void *)(long)skb->data + ETH_HLEN + ip_hlen(cfg_underlay6);
	if ((void *)(udp + 1) > (void *)(long)skb->data_end)
		return NULL;
	__u32 index = bpf_ntohs(udp->source) % DETOURS;
	return bpf_map_lookup_elem(&detours, &index);
}

// start_detour and is_on_detour are not inlined, because Linux 6.1 leaves only 64 bytes of stack for from_wire.
static __noinline void start_detour(struct __sk_buff *skb)
{
	__u64 *end = detour_of(skb);
	if (end)
		*end = bpf_ktime_get_coarse_ns() + DETOUR_NS;
}

static __noinline bool is_on_detour(struct __sk_buff *skb)
{
	__u64 *end = detour_of(skb);
	return end && *end && bpf_ktime_get_coarse_ns() < *end;
}
