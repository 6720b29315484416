// Early detection of failed nodes. A running kernel responds to a SYN within one round trip, even if its CPUs are busy.
// If a node sends nothing after a SYN, the next SYN to that node reports it to shoald.
//
// A report is only a hint, because a task may drop SYNs on purpose and a distant node responds late. shoald probes the
// node before it changes any load balancer.

#define SILENCE_BITS 12
#define SILENCE_NS (10 * NSEC_PER_SEC / 1000) // also the minimum interval between two reports of a silent node

// silent_since contains the time of the first SYN after a node's last packet, in ns since boot, or 0. Nodes may share
// an element. The packets of one node then hide the failure of the other node, which leaves the detection to gossip.
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1 << SILENCE_BITS);
	__type(key, __u32);
	__type(value, __u64);
} silent_since SEC(".maps");

// silent_nodes contains the reported VTEPs as struct address. Its size must be a multiple of every page size.
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, 1 << 16);
} silent_nodes SEC(".maps");

static __always_inline __u64 *silence_of(__u32 vtep)
{
	__u32 index = bpf_ntohl(vtep) % (1 << SILENCE_BITS); // the nodes of a /20 subnet share no element
	return bpf_map_lookup_elem(&silent_since, &index);
}

// note_packet_from is called for each VXLAN datagram from a node.
static __always_inline void note_packet_from(__u32 vtep)
{
	__u64 *since = silence_of(vtep);
	if (since && *since) // most packets only read the element, so CPUs do not contend for it
		*since = 0;
}

// note_syn_to is called for each SYN to a node.
static __always_inline void note_syn_to(__u32 vtep)
{
	__u64 *since = silence_of(vtep), now = bpf_ktime_get_coarse_ns();
	if (!since)
		return;
	__u64 first = *since;
	if (first && now - first < SILENCE_NS)
		return;
	*since = now;
	if (!first)
		return;
	struct address vtep4 = v4_mapped(vtep), *addr = cfg_underlay6 ? bpf_map_lookup_elem(&vteps6, &vtep) : &vtep4;
	if (addr)
		bpf_ringbuf_output(&silent_nodes, addr, sizeof(*addr), 0); // the buffer fills up while shoald is down
}

// is_syn reports whether the frame opens a TCP connection. It misses packets with IP options or extension headers.
static __always_inline bool is_syn(struct __sk_buff *skb, bool ipv6)
{
	const __u8 *ip = (void *)(long)skb->data + ETH_HLEN, *tcp = ip + ip_hlen(ipv6);
	return (void *)(tcp + sizeof(struct tcphdr)) <= (void *)(long)skb->data_end &&
	       ip[ipv6 ? offsetof(struct ipv6hdr, nexthdr) : offsetof(struct iphdr, protocol)] == IPPROTO_TCP &&
	       (tcp[TCP_FLAGS_OFFSET] & (SYN | ACK)) == SYN;
}

static __always_inline bool opens_connection(struct __sk_buff *skb)
{
	return skb->protocol == ether_type(true) ? is_syn(skb, true) : is_syn(skb, false);
}

// watch_node is called for each frame to another node, before its encapsulation.
static __always_inline void watch_node(struct __sk_buff *skb, __u32 vtep)
{
	if (opens_connection(skb))
		note_syn_to(vtep);
}
