// from_gateway is at the gateway bridge's port of a task that has ports in host mode. It takes the answers to their clients.

// Each of these has a stack of its own.
static __noinline int answer_host4(struct __sk_buff *skb) { return answer(skb, ETH_HLEN, true, false); }
static __noinline int answer_host6(struct __sk_buff *skb) { return answer(skb, ETH_HLEN, true, true); }

SEC("tc") int from_gateway(struct __sk_buff *skb)
{
	if (!mesh_vni || !sender(skb))
		return NEXT;
	return skb->protocol == ether_type(true) ? answer_host6(skb) : answer_host4(skb);
}
