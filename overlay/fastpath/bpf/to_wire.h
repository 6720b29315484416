// to_wire is at the host's end of a shortcut. It sends frames with VXLAN headers, and answers to clients of published ports.

SEC("tc") int to_wire(struct __sk_buff *skb)
{
	struct outer *h = (void *)(long)skb->data;
	void *end = (void *)(long)skb->data_end;
	if ((void *)(&h->eth + 1) <= end && is_mesh(h->eth.h_dest)) {
		int sent = answer_frame(skb, ETH_HLEN, h->eth.h_proto);
		return sent == NEXT ? bpf_redirect(skb->ifindex, 0) : sent; // back, for the balancer
	}
	if ((void *)(h + 1) > end || h->eth.h_proto != bpf_htons(ETH_P_IP) || h->ip.saddr != self ||
	    h->ip.protocol != IPPROTO_UDP || h->udp.dest != port)
		return DROP; // what the kernel itself sends on a new link
	__u32 vtep = h->ip.daddr, *link = bpf_map_lookup_elem(&hosts, &vtep);
	return link ? send_to_node(skb, vtep, *link) : DROP;
}
