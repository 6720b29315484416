// Header parsing, checksums and NAT. l3_off is the offset of a packet's IP header in the frame.

// ethernet is struct ethhdr without the attribute packed, which would make clang copy it byte by byte.
struct ethernet {
	__u8 h_dest[ETH_ALEN], h_source[ETH_ALEN];
	__be16 h_proto;
};

// pull_headers makes the first bytes of the frame readable and returns the frame, or NULL. A NIC may have left these
// bytes in page fragments.
static __always_inline void *pull_headers(struct __sk_buff *skb, __u32 length)
{
	if ((void *)(long)skb->data + length > (void *)(long)skb->data_end && bpf_skb_pull_data(skb, length))
		return NULL;
	void *data = (void *)(long)skb->data;
	return data + length > (void *)(long)skb->data_end ? NULL : data;
}

// keep_in_memory stops clang from splitting a structure into variables, which would each need eight bytes of stack.
static __always_inline void keep_in_memory(void *p) { asm volatile("" : : "r"(p) : "memory"); }

static __always_inline bool same_mac(const void *a, const void *b)
{
	const __u16 *x = a, *y = b;
	return x[0] == y[0] && x[1] == y[1] && x[2] == y[2];
}

static __always_inline bool same_address(const struct address *a, const struct address *b)
{
	return !((a->ip[0] ^ b->ip[0]) | (a->ip[1] ^ b->ip[1]) | (a->ip[2] ^ b->ip[2]) | (a->ip[3] ^ b->ip[3]));
}

static __always_inline struct address v4_mapped(__u32 ip4) { return (struct address){{0, 0, bpf_htonl(0xffff), ip4}}; }

// addr_hash returns a multiplicative hash, so its upper bits are the best distributed. It must match addrHash in Go.
static __always_inline __u32 addr_hash(const struct address *a)
{
	__u32 h = 0;
#pragma unroll
	for (int i = 0; i < 4; i++)
		h = (h ^ h >> 15 ^ bpf_ntohl(a->ip[i])) * 0x9e3779b1; // 2^32 divided by the golden ratio
	return h;
}

// addr_id returns 24 bits that identify an address in conntrack marks and map keys. It must match addrID in Go.
static __always_inline __u32 addr_id(const struct address *a) { return addr_hash(a) >> 8; }

static __always_inline __u32 ip_hlen(bool ipv6) { return ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr); }

static __always_inline __be16 ether_type(bool ipv6) { return bpf_htons(ipv6 ? ETH_P_IPV6 : ETH_P_IP); }

#define IP_FRAGMENT_MASK bpf_htons(0x3fff) // IP_MF | IP_OFFSET

// sum_words returns the sum of count 16-bit words.
static __always_inline __u32 sum_words(const void *first, const int count)
{
	const __u16 *word = first;
	__u32 sum = 0;
#pragma unroll
	for (int i = 0; i < count; i++)
		sum += word[i];
	return sum;
}

// csum_fold converts a sum of words to an Internet checksum (RFC 1071).
static __always_inline __u16 csum_fold(__u32 sum)
{
	sum = (sum & 0xffff) + (sum >> 16);
	return ~(sum + (sum >> 16));
}

static __always_inline __u32 fold64(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	return sum + (sum >> 32);
}

// ip4_csum returns the checksum of an IPv4 header without options. It returns 0 if the header's checksum is correct.
static __always_inline __u16 ip4_csum(const void *ip)
{
	const __u32 *word = ip;
	return csum_fold(fold64((__u64)word[0] + word[1] + word[2] + word[3] + word[4]));
}

#define TCP_DATA_OFFSET 12 // the byte with the length of the TCP header

// fits_mtu reports whether the IP packet, or each segment of a GSO packet, is at most mtu bytes long.
static __always_inline bool fits_mtu(struct __sk_buff *skb, __u32 l3_off, __u32 mtu, bool ipv6)
{
	if (!skb->gso_size)
		return skb->len - l3_off <= mtu;
	// Each segment repeats the TCP options.
	__u8 proto = 0, data_offset = 0;
	bpf_skb_load_bytes(skb, l3_off + (ipv6 ? offsetof(struct ipv6hdr, nexthdr) : offsetof(struct iphdr, protocol)),
			   &proto, 1);
	bpf_skb_load_bytes(skb, l3_off + ip_hlen(ipv6) + TCP_DATA_OFFSET, &data_offset, 1);
	__u32 l4_len = proto == IPPROTO_TCP ? (data_offset >> 4) * 4 : sizeof(struct udphdr);
	return skb->gso_size + ip_hlen(ipv6) + l4_len <= mtu;
}

// flow contains the addresses and ports of one direction of a connection.
struct flow {
	struct address source, dest;
	__be16 source_port, dest_port;
};

static __always_inline void reverse_flow(struct flow *to, const struct flow *f)
{
	to->source = f->dest;
	to->dest = f->source;
	to->source_port = f->dest_port;
	to->dest_port = f->source_port;
}

static __always_inline bool same_flow(const struct flow *a, const struct flow *b)
{
	return a->source_port == b->source_port && a->dest_port == b->dest_port &&
	       same_address(&a->source, &b->source) && same_address(&a->dest, &b->dest);
}

static __always_inline bool is_reverse(const struct flow *a, const struct flow *b)
{
	return a->source_port == b->dest_port && a->dest_port == b->source_port && same_address(&a->source, &b->dest) &&
	       same_address(&a->dest, &b->source);
}

enum { FIN = 1, SYN = 2, RST = 4, ACK = 16 }; // TCP flags
#define TCP_FLAGS_OFFSET 13

// VALID_TCP_FLAGS has one bit for each combination of these flags that conntrack accepts.
#define VALID_TCP_FLAGS (1 << SYN | 1 << (SYN | ACK) | 1 << ACK | 1 << (FIN | ACK) | 1 << RST | 1 << (RST | ACK))

// packet is a parsed TCP or UDP packet.
struct packet {
	struct flow flow;
	__u8 proto;
	__u8 tcp_flags; // 0 for UDP
	__u8 hops;      // by how much the slow path would decrement the TTL
};

#define MESH_HOPS 2 // the host and the ingress namespace each route the packet once

// parse_packet returns false if the packet needs the slow path: other protocols, fragments, IP options, extension
// headers, invalid headers, and a TTL that would expire.
static __always_inline bool parse_packet(struct __sk_buff *skb, __u32 l3_off, struct packet *p, bool ipv6)
{
	__u32 l4_off = l3_off + ip_hlen(ipv6);
	void *frame = pull_headers(skb, l4_off + sizeof(struct udphdr));
	if (!frame)
		return false;
	if (ipv6) {
		struct ipv6hdr *ip = frame + l3_off;
		if (ip->version != 6 || ip->hop_limit <= MESH_HOPS)
			return false;
		p->proto = ip->nexthdr;
		p->flow.source = *(struct address *)&ip->saddr;
		p->flow.dest = *(struct address *)&ip->daddr;
		if (!p->flow.source.ip[0] || !p->flow.dest.ip[0]) // could be mistaken for an IPv4-mapped address
			return false;
	} else {
		struct iphdr *ip = frame + l3_off;
		if (ip->version != 4 || ip->ihl != 5 || ip->frag_off & IP_FRAGMENT_MASK || ip->ttl <= MESH_HOPS ||
		    ip4_csum(ip))
			return false;
		p->proto = ip->protocol;
		p->flow.source = v4_mapped(ip->saddr);
		p->flow.dest = v4_mapped(ip->daddr);
	}
	struct udphdr *l4 = frame + l4_off; // TCP has its ports at the same offsets
	p->flow.source_port = l4->source;
	p->flow.dest_port = l4->dest;
	p->tcp_flags = 0;
	p->hops = MESH_HOPS;
	if (p->proto != IPPROTO_TCP)
		return p->proto == IPPROTO_UDP;
	__u8 *segment = pull_headers(skb, l4_off + sizeof(struct tcphdr));
	if (!segment)
		return false;
	p->tcp_flags = segment[l4_off + TCP_FLAGS_OFFSET] & (FIN | SYN | RST | ACK);
	return VALID_TCP_FLAGS >> p->tcp_flags & 1;
}

// rewrite_ip6 replaces the addresses and decrements the hop limit. It uses BPF_F_RECOMPUTE_CSUM to keep skb->csum valid
// (CHECKSUM_COMPLETE). IPv4 does not need that, because its header checksum cancels out the change.
static __always_inline bool rewrite_ip6(struct __sk_buff *skb, __u32 l3_off, const struct flow *to, __u8 hop_count)
{
	struct ipv6hdr *ip = (void *)(long)skb->data + l3_off;
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return false;
	__u8 word[2] = {ip->nexthdr, ip->hop_limit - hop_count};
	return !bpf_skb_store_bytes(skb, l3_off + offsetof(struct ipv6hdr, nexthdr), word, sizeof(word),
				    BPF_F_RECOMPUTE_CSUM) &&
	       !bpf_skb_store_bytes(skb, l3_off + offsetof(struct ipv6hdr, saddr), to, 2 * sizeof(struct address),
				    BPF_F_RECOMPUTE_CSUM);
}

static __always_inline bool rewrite_ip4(struct __sk_buff *skb, __u32 l3_off, const struct flow *to, __u8 hop_count)
{
	struct iphdr *ip = (void *)(long)skb->data + l3_off;
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return false;
	ip->saddr = to->source.ip[3];
	ip->daddr = to->dest.ip[3];
	ip->ttl -= hop_count;
	ip->check = 0;
	ip->check = ip4_csum(ip);
	return true;
}

// csum_delta returns the incremental checksum update for a changed word (RFC 1624).
static __always_inline __u64 csum_delta(__u32 before, __u32 after) { return (__u64)~before + after; }

// nat_packet rewrites the addresses and ports of the packet p to those of another flow.
static __always_inline bool nat_packet(struct __sk_buff *skb, __u32 l3_off, const struct packet *p,
				       const struct flow *to, bool ipv6)
{
	const struct flow *from = &p->flow;
	__u32 l4_off = l3_off + ip_hlen(ipv6);
	__u32 csum_off =
		l4_off + (p->proto == IPPROTO_TCP ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
	__u64 flags = p->proto == IPPROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0, diff = 0; // UDP may have no checksum
#pragma unroll
	for (int i = ipv6 ? 0 : 3; i < 4; i++)
		diff += csum_delta(from->source.ip[i], to->source.ip[i]) + csum_delta(from->dest.ip[i], to->dest.ip[i]);
	if (bpf_l4_csum_replace(skb, csum_off, 0, fold64(diff), BPF_F_PSEUDO_HDR | flags))
		return false;
	if (from->source_port != to->source_port || from->dest_port != to->dest_port) {
		diff = csum_delta(from->source_port, to->source_port) + csum_delta(from->dest_port, to->dest_port);
		if (bpf_l4_csum_replace(skb, csum_off, 0, fold64(diff), flags))
			return false;
		struct udphdr *l4 = (void *)(long)skb->data + l4_off;
		if ((void *)(l4 + 1) > (void *)(long)skb->data_end)
			return false;
		l4->source = to->source_port;
		l4->dest = to->dest_port;
	}
	return ipv6 ? rewrite_ip6(skb, l3_off, to, p->hops) : rewrite_ip4(skb, l3_off, to, p->hops);
}
