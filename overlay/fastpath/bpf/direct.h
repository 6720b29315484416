// Direct return: the task's node sends an answer to the client itself, from the entry node's address and the published port.
//
// It keeps nothing about a connection. The entry node sets MAY_ANSWER in the first frame only if the client has called the
// node's own VTEP, and the task's return path repeats that in each answer. Whoever passes such a frame on to the entry node
// clears the bit: these programs, or a rule of the bridge. Segments that open and close a connection always go there, so the
// entry node's connection tracking follows it as any other. Direct return requires an IPv4 underlay.

#ifndef FASTPATH_DIRECT_H
#define FASTPATH_DIRECT_H

// allows_direct reports whether the hardware address is that of an entry node, with MAY_ANSWER. Those of entry nodes end in an
// address of 169.254.64.0/18, as in node/plan.
static __always_inline bool allows_direct(const __u8 *mac)
{
	return mac[2] == 169 && mac[3] == 254 && mac[4] >= (MAY_ANSWER | 64);
}

// answer_directly sends a task's packet to the client. It returns NEXT, and changes nothing, if the entry node must.
static __always_inline int answer_directly(struct __sk_buff *skb, __u32 entry)
{
	struct packet p;
	if (!read_packet(skb, ETH_HLEN, &p, false) || p.flags & (SYN | FIN | RST))
		return NEXT;
	struct server from = {.address = p.flow.source, .port = p.flow.source_port, .proto = p.proto};
	__be16 *published = bpf_map_lookup_elem(&direct_ports, &from);
	if (!published)
		return NEXT;
	struct connection c = {.proto = p.proto};
	reverse(&c.inner, &p.flow);
	c.outer = c.inner;
	c.outer.dest = mapped(entry);
	c.outer.dest_port = *published;
	if (!passes(p.proto, &c.outer, false)) // a rule of this host could match the packet that it would send
		return NEXT;
	struct hop *hop = hop_to_client(skb, &c, false);
	if (!hop || !leads_to_clients(hop->link) || !fits(skb, ETH_HLEN, hop->mtu, false))
		return NEXT;
	struct flow back;
	reverse(&back, &c.outer);
	if (!translate(skb, ETH_HLEN, &p, &back, false))
		return DROP;
	count(&c, SERVER, skb->len - ETH_HLEN);
	return send_by(skb, hop, false);
}

// answer_entry sends a frame whose destination allows direct return: to the client, or else to the entry node.
static __noinline int answer_entry(struct __sk_buff *skb)
{
	struct ethhdr *eth = headers(skb, sizeof(*eth));
	if (!eth)
		return DROP;
	struct ethhdr inner = *eth;
	inner.h_dest[4] &= ~MAY_ANSWER;
	struct destination *entry = find(mesh_vni, inner.h_dest);
	__u32 vtep = entry ? entry->vtep : 0;
	int sent = vtep && inner.h_proto == ether_type(false) ? answer_directly(skb, vtep) : NEXT;
	if (sent != NEXT)
		return sent;
	__u32 *link = bpf_map_lookup_elem(&hosts, &vtep);
	return link && wrap4(skb, &inner, vtep, mesh_vni) ? send_to_node4(skb, vtep, *link) : DROP;
}

#endif
