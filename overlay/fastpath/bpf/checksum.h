// Verification of TCP and UDP checksums.
//
// WireGuard marks all checksums of a decrypted packet as verified, and the receiving task trusts that mark. A client's
// packet must therefore be verified before it enters the overlay, and a reply before it enters a VPN to the client. In
// the slow path, conntrack does that.

#define CHECKSUM_CHUNK 128
#define MAX_CHECKSUM_CHUNKS 128 // more than a jumbo frame

// sum_range adds the bytes from offset to end to a sum of words. It returns a negative value after an error.
static __always_inline __s64 sum_range(struct __sk_buff *skb, __u32 offset, __u32 end, __s64 sum)
{
	__be32 chunk[CHECKSUM_CHUNK / sizeof(__be32)] = {};
	// The last chunk may be shorter. It is added first, because the verifier checks each iteration of the loop.
	__u64 last = end - offset - 1;
	asm volatile("" : "+r"(last)); // keeps the bounds in a form that the verifier of Linux 6.1 can follow
	last = last % CHECKSUM_CHUNK + 1;
	end -= last;
	if (bpf_skb_load_bytes(skb, end, chunk, last))
		return -1;
	for (int i = 0; i < MAX_CHECKSUM_CHUNKS; i++, offset += CHECKSUM_CHUNK) {
		sum = bpf_csum_diff(NULL, 0, chunk, sizeof(chunk), sum);
		if (offset == end)
			return sum;
		if (bpf_skb_load_bytes(skb, offset, chunk, sizeof(chunk)))
			break;
	}
	return -1;
}

// has_valid_checksum requires a frame that parse_packet has accepted. It is not static, so that the verifier checks its
// loop only once.
__noinline int has_valid_checksum(struct __sk_buff *skb)
{
	if (skb->gso_size || bpf_csum_level(skb, BPF_CSUM_LEVEL_QUERY) >= 0) // GRO or the NIC has verified it
		return true;
	void *ip = (void *)(long)skb->data + ETH_HLEN, *data_end = (void *)(long)skb->data_end;
	__u32 l4_off = ETH_HLEN, length, sum;
	__u8 proto;
	if (skb->protocol == ether_type(true)) {
		struct ipv6hdr *h = ip;
		if ((void *)(h + 1) > data_end)
			return false;
		l4_off += sizeof(*h), length = bpf_ntohs(h->payload_len), proto = h->nexthdr;
		sum = sum_words(&h->saddr, sizeof(h->saddr)); // two addresses have as many words as one has bytes
	} else {
		struct iphdr *h = ip;
		if ((void *)(h + 1) > data_end)
			return false;
		l4_off += sizeof(*h), length = bpf_ntohs(h->tot_len) - sizeof(*h), proto = h->protocol;
		sum = sum_words(&h->saddr, sizeof(h->saddr));
	}
	sum += bpf_htons(length) + bpf_htons(proto);
	__u16 check;
	__u32 check_off = proto == IPPROTO_TCP ? offsetof(struct tcphdr, check) : offsetof(struct udphdr, check);
	if (bpf_skb_load_bytes(skb, l4_off + check_off, &check, sizeof(check)))
		return false;
	// UDP over IPv4 may have no checksum. A packet from a virtual NIC may have only the sum of its pseudo-header,
	// because no device has needed the rest yet (CHECKSUM_PARTIAL).
	if ((!check && proto == IPPROTO_UDP) || !csum_fold(sum + (__u16)~check))
		return true;
	__s64 total = sum_range(skb, l4_off, l4_off + length, sum);
	return total >= 0 && !csum_fold(total);
}
