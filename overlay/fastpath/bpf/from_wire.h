// from_wire is at the host's network cards. It takes frames with VXLAN headers, and packets for published ports.

// is_udp reports whether the frame behind the VXLAN headers may have UDP.
static __always_inline bool is_udp(struct __sk_buff *skb, bool six)
{
	__u8 *ip = headers(skb, sizeof(struct outer) + sizeof(struct iphdr));
	if (!ip)
		return true;
	ip += sizeof(struct outer);
	return (six ? ip[offsetof(struct ipv6hdr, nexthdr)] : ip[offsetof(struct iphdr, protocol)]) == IPPROTO_UDP;
}

// from_node takes a datagram for the port of VXLAN.
static __always_inline int from_node(struct __sk_buff *skb)
{
	struct outer *h = headers(skb, sizeof(*h));
	if (!h || h->ip.daddr != self || h->udp.check || h->ip.frag_off & bpf_htons(0x3fff) ||
	    (h->ip.tos & CONGESTED) == CONGESTED)
		return NEXT;
	__u32 vtep = h->ip.saddr, *link = bpf_map_lookup_elem(&hosts, &vtep);
	if (h->flags != HAS_VNI || h->vni == GATEWAY || !link || *link != skb->ifindex)
		return NEXT; // the firewall drops what does not come from a node of the cluster
	struct ethhdr inner = h->inner;
	bool six = inner.h_proto == ether_type(true);
	if (six ? !unwraps_ip6 : inner.h_proto != ether_type(false))
		return NEXT;
	struct destination *to = find(h->vni, inner.h_dest);
	if (!to || to->vtep)
		return NEXT;
	__u32 by = to->shortcut;
	bool for_balancer = !to->port;
	if (mesh_vni && for_balancer) {
		int sent = answer_frame(skb, sizeof(*h), inner.h_proto);
		if (sent != NEXT)
			return sent;
	}
	if (!unwrap(skb, for_balancer || (skb->gso_size && is_udp(skb, six)), six))
		return NEXT;
	return bpf_skb_store_bytes(skb, 0, &inner, sizeof(inner), 0) ? DROP : bpf_redirect_peer(by, 0);
}

SEC("tc") int from_wire(struct __sk_buff *skb)
{
	if (skb->vlan_present || skb->pkt_type != PACKET_HOST)
		return NEXT;
	if (skb->protocol == ether_type(true))
		return leads_to_clients(skb->ifindex) ? enter6(skb) : NEXT;
	struct outer *h = skb->protocol == ether_type(false) ? headers(skb, offsetof(struct outer, flags)) : 0;
	if (!h || h->ip.ihl != 5)
		return NEXT;
	if (h->ip.protocol == IPPROTO_UDP && h->udp.dest == port)
		return from_node(skb);
	return leads_to_clients(skb->ifindex) ? enter4(skb) : NEXT;
}
