// from_wire is at the host's network cards. It takes frames with VXLAN headers, and packets for published ports.

#ifndef FASTPATH_FROM_WIRE_H
#define FASTPATH_FROM_WIRE_H

// is_udp reports whether the packet at an offset may have UDP.
static __always_inline bool is_udp(struct __sk_buff *skb, __u32 at, bool six)
{
	__u8 *ip = headers(skb, at + sizeof(struct iphdr));
	if (!ip)
		return true;
	ip += at;
	return (six ? ip[offsetof(struct ipv6hdr, nexthdr)] : ip[offsetof(struct iphdr, protocol)]) == IPPROTO_UDP;
}

// is_vxlan reports whether the frame has a datagram for the port of VXLAN.
static __always_inline bool is_vxlan(struct __sk_buff *skb, bool six)
{
	void *frame = headers(skb, ETH_HLEN + ip_size(six) + sizeof(struct udphdr));
	if (!frame)
		return false;
	struct iphdr *ip4 = frame + ETH_HLEN;
	struct ipv6hdr *ip6 = frame + ETH_HLEN;
	struct udphdr *udp = frame + ETH_HLEN + ip_size(six);
	return (six ? ip6->nexthdr == IPPROTO_UDP : ip4->ihl == 5 && ip4->protocol == IPPROTO_UDP) && udp->dest == port;
}

// sending_vtep4 and sending_vtep6 return the sender's key in hosts, or 0 if the kernel must handle the datagram.
static __always_inline __u32 sending_vtep4(const struct outer4 *h)
{
	if (h->ip.daddr != self || h->tunnel.udp.check || h->ip.frag_off & bpf_htons(0x3fff) ||
	    (h->ip.tos & CONGESTED) == CONGESTED)
		return 0;
	return h->ip.saddr;
}

// The outer checksum must be present, but is not verified (RFC 7348, section 5). The task verifies the inner checksum.
static __always_inline __u32 sending_vtep6(const struct outer6 *h)
{
	const struct address *addresses = (void *)h + offsetof(struct outer6, ip.saddr), own = own_vtep6();
	if (!same_address(&addresses[1], &own) || !h->tunnel.udp.check || (h->ip.flow_lbl[0] >> 4 & CONGESTED) == CONGESTED)
		return 0;
	__u32 vtep = spread(&addresses[0]);
	struct address *known = bpf_map_lookup_elem(&vteps6, &vtep);
	return known && same_address(known, &addresses[0]) ? vtep : 0;
}

// from_node takes a datagram for the port of VXLAN.
static __always_inline int from_node(struct __sk_buff *skb, bool outer6)
{
	__u32 at = ETH_HLEN + overhead(outer6);
	void *frame = headers(skb, at);
	if (!frame)
		return NEXT;
	__u32 vtep = outer6 ? sending_vtep6(frame) : sending_vtep4(frame);
	if (!vtep)
		return NEXT;
	struct tunnel *t = frame + ETH_HLEN + ip_size(outer6);
	__u32 *link = bpf_map_lookup_elem(&hosts, &vtep);
	if (t->flags != HAS_VNI || t->vni == GATEWAY || !link || *link != skb->ifindex)
		return NEXT; // the firewall drops what does not come from a node of the cluster
	struct ethhdr inner = t->inner;
	bool six = inner.h_proto == ether_type(true);
	if (six ? !outer6 && !unwraps_ip6 : inner.h_proto != ether_type(false))
		return NEXT;
	struct destination *to = find(t->vni, inner.h_dest);
	if (!to || to->vtep)
		return NEXT;
	__u32 by = to->shortcut;
	bool for_balancer = !to->port;
	if (mesh_vni && for_balancer) {
		int sent = answer_frame(skb, at, inner.h_proto);
		if (sent != NEXT)
			return sent;
	}
	if (!unwrap(skb, for_balancer || (skb->gso_size && is_udp(skb, at, six)), six))
		return NEXT;
	return bpf_skb_store_bytes(skb, 0, &inner, sizeof(inner), 0) ? DROP : bpf_redirect_peer(by, 0);
}

SEC("tc") int from_wire(struct __sk_buff *skb)
{
	if (skb->vlan_present || skb->pkt_type != PACKET_HOST)
		return NEXT;
	if (skb->protocol == ether_type(true))
		return underlay6 && is_vxlan(skb, true) ? from_node(skb, true) : from_client(skb, true);
	if (skb->protocol == ether_type(false))
		return !underlay6 && is_vxlan(skb, false) ? from_node(skb, false) : from_client(skb, false);
	return NEXT;
}

#endif
