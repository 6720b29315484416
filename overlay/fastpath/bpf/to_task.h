// to_task is at a network's end of the shortcut. It delivers frames to tasks, and to the balancer.

SEC("tc") int to_task(struct __sk_buff *skb)
{
	struct ethhdr *eth = (void *)(long)skb->data;
	if ((void *)(eth + 1) > (void *)(long)skb->data_end)
		return DROP;
	struct destination *to = find(vni, eth->h_dest);
	if (!to || to->vtep)
		return DROP;
	if (to->port)
		return bpf_redirect_peer(to->port, 0);
	skb->mark = RETURNED;
	return bpf_redirect(bridge, BPF_F_INGRESS);
}
