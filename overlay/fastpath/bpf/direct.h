// Direct return, also known as direct server return (DSR): the task's node sends replies straight to the client, with
// the entry node's address and the published port as their source. It requires an IPv4 underlay.
//
// The task's node keeps no state for a connection. If the client has connected to the entry node's own VTEP, the entry
// node sets DIRECT_RETURN_BIT in the source MAC address of the first frame. The task's return path
// (dataplane/returnpath) copies that address to the destination of each reply. If a reply goes to the entry node after
// all, eBPF or a rule on the bridge clears the bit. SYN, FIN and RST segments always go to the entry node, so that its
// conntrack entries follow the connection as usual.

// allows_direct_return reports whether a MAC address belongs to an entry node and has DIRECT_RETURN_BIT. The MAC
// address of an entry node ends with an address in 169.254.64.0/18, which node/plan assigns.
static __always_inline bool allows_direct_return(const __u8 *mac)
{
	return mac[2] == 169 && mac[3] == 254 && mac[4] >= (DIRECT_RETURN_BIT | 64);
}

// try_direct_return sends a task's reply to the client. It returns TC_ACT_UNSPEC and changes nothing if the reply must
// go through the entry node.
static __always_inline int try_direct_return(struct __sk_buff *skb, __u32 entry_vtep)
{
	struct packet p;
	if (!parse_packet(skb, ETH_HLEN, &p, false) || p.tcp_flags & (SYN | FIN | RST))
		return TC_ACT_UNSPEC;
	struct backend_key key = {.address = p.flow.source, .port = p.flow.source_port, .proto = p.proto};
	__be16 *published_port = bpf_map_lookup_elem(&direct_ports, &key);
	if (!published_port)
		return TC_ACT_UNSPEC;
	struct connection c = {.proto = p.proto};
	reverse_flow(&c.post_nat, &p.flow);
	c.pre_nat = c.post_nat;
	c.pre_nat.dest = v4_mapped(entry_vtep);
	c.pre_nat.dest_port = *published_port;
	if (!lookup_port(p.proto, &c.pre_nat, false)) // a rule of this host's firewall could match the reply
		return TC_ACT_UNSPEC;
	struct next_hop *hop = route_to_client(skb, &c, false);
	if (!hop || !is_client_link(hop->ifindex) || !fits_mtu(skb, ETH_HLEN, hop->mtu, false))
		return TC_ACT_UNSPEC;
	struct flow reply;
	reverse_flow(&reply, &c.pre_nat);
	if (!nat_packet(skb, ETH_HLEN, &p, &reply, false))
		return TC_ACT_SHOT;
	count_packet(&c, DIR_REPLY, skb->len - ETH_HLEN);
	return send_to_next_hop(skb, hop, false);
}

// forward_direct_reply sends a frame whose destination allows direct return to the client, or else to the entry node.
static __noinline int forward_direct_reply(struct __sk_buff *skb)
{
	struct ethernet *eth = pull_headers(skb, sizeof(*eth));
	if (!eth)
		return TC_ACT_SHOT;
	struct ethernet inner = *eth;
	inner.h_dest[4] &= ~DIRECT_RETURN_BIT;
	struct fdb_entry *entry_node = fdb_lookup(cfg_mesh_vni, inner.h_dest);
	if (!entry_node || !entry_node->vtep)
		return TC_ACT_SHOT;
	int action = inner.h_proto == ether_type(false) ? try_direct_return(skb, entry_node->vtep) : TC_ACT_UNSPEC;
	if (action != TC_ACT_UNSPEC)
		return action;
	if (vxlan_encap4(skb, &inner, entry_node->vtep, cfg_mesh_vni))
		return send_to_node(skb, entry_node->vtep, entry_node->host_ifindex, entry_node->layer3, false);
	return TC_ACT_SHOT;
}
