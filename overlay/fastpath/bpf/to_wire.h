// to_wire is at the host's end of a shortcut. It sends frames with VXLAN headers, and answers to clients of published ports.

// send_wrapped has a stack of its own: under Linux 6.1 that of to_wire and of an answer may have 512 bytes together.
static __noinline int send_wrapped(struct __sk_buff *skb)
{
	struct outer *h = (void *)(long)skb->data;
	if ((void *)(h + 1) > (void *)(long)skb->data_end || h->eth.h_proto != bpf_htons(ETH_P_IP) || h->ip.saddr != self ||
	    h->ip.protocol != IPPROTO_UDP || h->udp.dest != port)
		return DROP; // what the kernel itself sends on a new link
	__u32 vtep = h->ip.daddr, *link = bpf_map_lookup_elem(&hosts, &vtep);
	return link ? send_to_node(skb, vtep, *link) : DROP;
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
	return mesh_vni && allows_direct(eth->h_dest) ? answer_entry(skb) : send_wrapped(skb);
}
