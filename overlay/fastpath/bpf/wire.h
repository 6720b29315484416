// Headers on the wire: how the programs read and translate them. Where a function has the parameter six, the packet is
// IPv6 if that is set. Callers pass a constant, so clang makes two versions.

#ifndef FASTPATH_WIRE_H
#define FASTPATH_WIRE_H

// headers returns the frame if its first bytes can be read. A network card may have left them in pages.
static __always_inline void *headers(struct __sk_buff *skb, __u32 length)
{
	if ((void *)(long)skb->data + length > (void *)(long)skb->data_end && bpf_skb_pull_data(skb, length))
		return 0;
	void *data = (void *)(long)skb->data;
	return data + length > (void *)(long)skb->data_end ? 0 : data;
}

static __always_inline bool same_mac(const void *a, const void *b)
{
	const __u16 *x = a, *y = b;
	return x[0] == y[0] && x[1] == y[1] && x[2] == y[2];
}

static __always_inline bool same_address(const struct address *a, const struct address *b)
{
	return !((a->ip[0] ^ b->ip[0]) | (a->ip[1] ^ b->ip[1]) | (a->ip[2] ^ b->ip[2]) | (a->ip[3] ^ b->ip[3]));
}

static __always_inline struct address mapped(__u32 ip4) { return (struct address){{0, 0, bpf_htonl(0xffff), ip4}}; }

static __always_inline __u32 ip_size(bool six) { return six ? sizeof(struct ipv6hdr) : sizeof(struct iphdr); }

static __always_inline __be16 ether_type(bool six) { return bpf_htons(six ? ETH_P_IPV6 : ETH_P_IP); }

// sum_words adds up so many 16-bit words.
static __always_inline __u32 sum_words(const void *first, const int count)
{
	const __u16 *word = first;
	__u32 sum = 0;
#pragma unroll
	for (int i = 0; i < count; i++)
		sum += word[i];
	return sum;
}

// complement turns a sum of words into an Internet checksum (RFC 1071).
static __always_inline __u16 complement(__u32 sum)
{
	sum = (sum & 0xffff) + (sum >> 16);
	return ~(sum + (sum >> 16));
}

// checksum returns that of an IPv4 header without options. It is 0 if the header has the right one already.
static __always_inline __u16 checksum(const void *ip) { return complement(sum_words(ip, sizeof(struct iphdr) / 2)); }

// fits reports whether the packet at an offset, or each one that the kernel will cut it into, has at most so many bytes.
static __always_inline bool fits(struct __sk_buff *skb, __u32 at, __u32 most, bool six)
{
	return (skb->gso_size ? skb->gso_size + ip_size(six) + sizeof(struct tcphdr) : skb->len - at) <= most;
}

// flow has the addresses and ports of one direction of a connection.
struct flow {
	struct address source, dest;
	__be16 source_port, dest_port;
};

static __always_inline void reverse(struct flow *to, const struct flow *f)
{
	to->source = f->dest;
	to->dest = f->source;
	to->source_port = f->dest_port;
	to->dest_port = f->source_port;
}

enum { FIN = 1, SYN = 2, RST = 4, ACK = 16 }; // flags of TCP

// VALID_FLAGS has a bit for each combination of them that connection tracking accepts.
#define VALID_FLAGS (1 << SYN | 1 << (SYN | ACK) | 1 << ACK | 1 << (FIN | ACK) | 1 << RST | 1 << (RST | ACK))

// packet is what the programs need to know of a packet of TCP or UDP.
struct packet {
	struct flow flow;
	__u8 proto;
	__u8 flags; // 0 for UDP
	__u8 hops;  // how many it would make on the kernel's way
};

#define HOPS 2 // of the routing mesh: the host and the ingress network's namespace each count one

// read_packet reads the packet whose IP header is at an offset. It returns false if only the kernel can handle the packet:
// other protocols, fragments, those with options or extension headers, damaged ones, and those whose hops are used up.
static __always_inline bool read_packet(struct __sk_buff *skb, __u32 at, struct packet *p, bool six)
{
	__u32 l4 = at + ip_size(six);
	void *frame = headers(skb, l4 + sizeof(struct udphdr));
	if (!frame)
		return false;
	if (six) {
		struct ipv6hdr *ip = frame + at;
		if (ip->version != 6 || ip->hop_limit <= HOPS)
			return false;
		p->proto = ip->nexthdr;
		p->flow.source = *(struct address *)&ip->saddr;
		p->flow.dest = *(struct address *)&ip->daddr;
		if (!p->flow.source.ip[0] || !p->flow.dest.ip[0]) // they could pass for IPv4
			return false;
	} else {
		struct iphdr *ip = frame + at;
		if (ip->version != 4 || ip->ihl != 5 || ip->frag_off & bpf_htons(0x3fff) || ip->ttl <= HOPS || checksum(ip))
			return false;
		p->proto = ip->protocol;
		p->flow.source = mapped(ip->saddr);
		p->flow.dest = mapped(ip->daddr);
	}
	struct udphdr *ports = frame + l4; // TCP has them at the same place
	p->flow.source_port = ports->source;
	p->flow.dest_port = ports->dest;
	p->flags = 0;
	p->hops = HOPS;
	if (p->proto != IPPROTO_TCP)
		return p->proto == IPPROTO_UDP;
	__u8 *segment = headers(skb, l4 + sizeof(struct tcphdr));
	if (!segment)
		return false;
	p->flags = segment[l4 + 13] & (FIN | SYN | RST | ACK);
	return VALID_FLAGS >> p->flags & 1;
}

// rewrite_ip6 gives the header at an offset other addresses. The kernel may have a sum of all bytes of the packet
// (CHECKSUM_COMPLETE), which it corrects here. In IPv4 the header's own checksum makes up for the change.
static __always_inline bool rewrite_ip6(struct __sk_buff *skb, __u32 at, const struct flow *to, __u8 made)
{
	struct ipv6hdr *ip = (void *)(long)skb->data + at;
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return false;
	__u8 hops[2] = {ip->nexthdr, ip->hop_limit - made};
	return !bpf_skb_store_bytes(skb, at + offsetof(struct ipv6hdr, nexthdr), hops, sizeof(hops), BPF_F_RECOMPUTE_CSUM) &&
	       !bpf_skb_store_bytes(skb, at + offsetof(struct ipv6hdr, saddr), to, 2 * sizeof(struct address),
				    BPF_F_RECOMPUTE_CSUM);
}

static __always_inline bool rewrite_ip4(struct __sk_buff *skb, __u32 at, const struct flow *to, __u8 made)
{
	struct iphdr *ip = (void *)(long)skb->data + at;
	if ((void *)(ip + 1) > (void *)(long)skb->data_end)
		return false;
	ip->saddr = to->source.ip[3];
	ip->daddr = to->dest.ip[3];
	ip->ttl -= made;
	ip->check = 0;
	ip->check = checksum(ip);
	return true;
}

// change returns what a checksum must gain for a word that becomes another one (RFC 1624).
static __always_inline __u64 change(__u32 before, __u32 after) { return (__u64)~before + after; }

static __always_inline __u32 fold(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	return sum + (sum >> 32);
}

// translate gives the packet p, whose IP header is at an offset, the addresses and ports of another flow.
static __always_inline bool translate(struct __sk_buff *skb, __u32 at, const struct packet *p, const struct flow *to, bool six)
{
	const struct flow *from = &p->flow;
	__u32 l4 = at + ip_size(six);
	__u32 sum = l4 + (p->proto == IPPROTO_TCP ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check));
	__u64 zero = p->proto == IPPROTO_UDP ? BPF_F_MARK_MANGLED_0 : 0, diff = 0; // UDP may have no checksum
#pragma unroll
	for (int i = six ? 0 : 3; i < 4; i++)
		diff += change(from->source.ip[i], to->source.ip[i]) + change(from->dest.ip[i], to->dest.ip[i]);
	if (bpf_l4_csum_replace(skb, sum, 0, fold(diff), BPF_F_PSEUDO_HDR | zero))
		return false;
	if (from->source_port != to->source_port || from->dest_port != to->dest_port) {
		diff = change(from->source_port, to->source_port) + change(from->dest_port, to->dest_port);
		if (bpf_l4_csum_replace(skb, sum, 0, fold(diff), zero))
			return false;
		struct udphdr *ports = (void *)(long)skb->data + l4;
		if ((void *)(ports + 1) > (void *)(long)skb->data_end)
			return false;
		ports->source = to->source_port;
		ports->dest = to->dest_port;
	}
	return six ? rewrite_ip6(skb, at, to, p->hops) : rewrite_ip4(skb, at, to, p->hops);
}

#endif
