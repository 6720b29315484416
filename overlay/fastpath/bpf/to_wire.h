// to_wire is at the host's end of a shortcut. It sends frames with VXLAN headers, and answers to clients of published ports.

#ifndef FASTPATH_TO_WIRE_H
#define FASTPATH_TO_WIRE_H

// Each of these has a stack of its own: under Linux 6.1 that of to_wire and of an answer may have 512 bytes together.
// They drop what the kernel itself sends on a new link.
static __noinline int send_wrapped4(struct __sk_buff *skb)
{
	struct outer4 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end || h->eth.h_proto != ether_type(false) || h->ip.saddr != self ||
	    h->ip.protocol != IPPROTO_UDP || h->tunnel.udp.dest != port)
		return DROP;
	__u32 vtep = h->ip.daddr, *link = bpf_map_lookup_elem(&hosts, &vtep);
	return link ? send_to_node4(skb, vtep, *link) : DROP;
}

static __noinline int send_wrapped6(struct __sk_buff *skb)
{
	struct outer6 *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end || h->eth.h_proto != ether_type(true))
		return DROP;
	const struct address *addresses = (void *)h + offsetof(struct outer6, ip.saddr), own = own_vtep6();
	if (!same_address(&addresses[0], &own) || h->ip.nexthdr != IPPROTO_UDP || h->tunnel.udp.dest != port)
		return DROP;
	__u32 vtep = spread(&addresses[1]), *link = bpf_map_lookup_elem(&hosts, &vtep);
	int sent = link ? send_to_node6(skb, *link) : DROP;
	return sent == NEXT ? bpf_redirect(skb->ifindex, 0) : sent; // back, for the VXLAN device
}

SEC("tc") int to_wire(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	if (is_mesh(eth->h_dest)) {
		int sent = answer_frame(skb, ETH_HLEN, eth->h_proto);
		return sent == NEXT ? bpf_redirect(skb->ifindex, 0) : sent; // back, for the balancer
	}
	if (underlay6)
		return send_wrapped6(skb);
	return mesh_vni && allows_direct(eth->h_dest) ? answer_entry(skb) : send_wrapped4(skb);
}

#endif
