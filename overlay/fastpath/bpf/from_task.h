// from_task is at a task's port of the bridge.

#ifndef FASTPATH_FROM_TASK_H
#define FASTPATH_FROM_TASK_H

// honest reports whether the task sends with its own addresses. Other frames are the bridge's, which filters them. So is
// IPv6 other than TCP and UDP, since neighbour discovery says in the packet whose address it is about.
static __always_inline bool honest(const struct source *own, const struct ethhdr *eth, void *end)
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

// sender returns the task at the port, null unless the frame is honest.
static __always_inline struct source *sender(struct __sk_buff *skb)
{
	void *end = (void *)(long)skb->data_end;
	struct ethhdr *eth = (void *)(long)skb->data;
	// A VLAN tag is not in the frame any more, but beside it.
	if ((void *)(eth + 1) > end || skb->vlan_present)
		return 0;
	struct taskport key = {vni, skb->ifindex};
	struct source *own = bpf_map_lookup_elem(&sources, &key);
	return own && honest(own, eth, end) ? own : 0;
}

SEC("tc") int from_task(struct __sk_buff *skb)
{
	struct source *own = sender(skb);
	struct ethhdr *frame = (void *)(long)skb->data;
	if (!own || (void *)(frame + 1) > (void *)(long)skb->data_end)
		return NEXT;
	struct ethhdr eth = *frame;
	// On the ingress network, a task may send only to entry nodes. The bridge drops and counts other frames.
	if (is_ingress && (eth.h_dest[2] != 169 || eth.h_dest[3] != 254))
		return NEXT;
	bool direct = allows_direct(eth.h_dest);
	if (direct)
		eth.h_dest[4] &= ~MAY_ANSWER;
	struct destination *to = find(vni, eth.h_dest);
	if (!to || (direct && (!to->vtep || underlay6)))
		return NEXT;
	if (!to->vtep) {
		if (!to->port)
			return bpf_redirect_peer(shortcut, 0);
		bpf_skb_change_type(skb, PACKET_HOST);
		return bpf_redirect_peer(to->port, 0);
	}
	__u32 vtep = to->vtep;
	// A task may have changed its own MTU. The VXLAN device has larger frames fragmented.
	if (!bpf_map_lookup_elem(&hosts, &vtep) || !fits(skb, ETH_HLEN, mtu, eth.h_proto == ether_type(true)))
		return NEXT;
	return (direct && own->direct) || wrap(skb, &eth, vtep, vni) ? bpf_redirect_peer(shortcut, 0) : NEXT;
}

#endif
